//! Keys, prefixes and config entries as values of the application.
//!
//! Decides how a response changes what is known. A value that cannot be decoded does not replace
//! the last good one; the error is available in addition. A deleted key has no value. An outage
//! changes nothing. `value_loop` supplies the responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::kv::{Base64, KvShown};
use serde::{Deserialize, Serialize};

use crate::error::{Cause, Error};

/// Decodes the bytes of a value.
pub(crate) type Decoder<T> = Box<dyn Fn(&[u8]) -> Result<T, Cause> + Send + Sync>;

/// The state of a key or config entry.
#[derive(Debug)]
#[non_exhaustive]
pub struct Value<T> {
    /// The last good value; none when the key does not exist.
    pub value: Option<Arc<T>>,
    /// The index at which the value was last modified; zero while there is none.
    pub index: Index,
    /// Whether the registry has responded at all, or the cache file stands in for it.
    pub is_known: bool,
    /// Why the latest value cannot be decoded, or why the registry does not respond.
    pub error: Option<Arc<Error>>,
}

/// The state of all keys with a prefix.
#[derive(Debug)]
#[non_exhaustive]
pub struct Values<T> {
    /// The last good values, by key.
    pub values: BTreeMap<String, Arc<T>>,
    /// Why the latest value of a key cannot be decoded.
    pub bad: BTreeMap<String, Arc<Error>>,
    /// Whether the registry has responded at all, or the cache file stands in for it.
    pub is_known: bool,
    /// Why the registry does not respond.
    pub error: Option<Arc<Error>>,
}

/// A value before it is decoded. A cache file holds a list of them.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct RawValue {
    key: String,
    /// The index at which it was last modified.
    index: Index,
    bytes: Base64,
}

impl RawValue {
    pub(crate) fn of_key(row: &KvShown) -> Result<Self, Error> {
        let key = row.key.to_string();
        match row.bytes() {
            Ok(bytes) => Ok(Self {
                key,
                index: row.modify_index,
                bytes: Base64(bytes),
            }),
            Err(error) => Err(Error::Decode {
                key,
                source: error.into(),
            }),
        }
    }

    pub(crate) fn of_indexed_json(key: String, entry: &serde_json::Value) -> Self {
        Self {
            key,
            index: Index(entry["ModifyIndex"].as_u64().unwrap_or_default()),
            bytes: Base64(entry.to_string().into_bytes()),
        }
    }

    pub(crate) fn is_folder(&self) -> bool {
        self.key.ends_with('/') && self.bytes.0.is_empty()
    }

    pub(crate) fn decode<T>(&self, decode: &Decoder<T>) -> Result<T, Error> {
        decode(&self.bytes.0).map_err(|source| Error::Decode {
            key: self.key.clone(),
            source,
        })
    }
}

/// What a watch knows. [`Value`] and [`Values`] are views of it.
pub(crate) struct KnownValues<T> {
    decode: Decoder<T>,
    keys: BTreeMap<String, KnownValue<T>>,
    is_known: bool,
    /// Why the registry does not respond.
    pub(super) failure: Option<Arc<Error>>,
}

/// What is known of one key. At least one of the two is set.
struct KnownValue<T> {
    /// The last value that could be decoded.
    good: Option<(RawValue, Arc<T>)>,
    /// The latest value, if it cannot be decoded.
    bad: Option<(RawValue, Arc<Error>)>,
}

/// What a response has changed.
pub(super) struct Replaced {
    pub(super) has_changed: bool,
    /// Why new values cannot be decoded.
    pub(super) errors: Vec<Arc<Error>>,
}

impl<T> KnownValue<T> {
    fn good_raw(&self) -> Option<&RawValue> {
        self.good.as_ref().map(|(raw, _)| raw)
    }

    fn bad_raw(&self) -> Option<&RawValue> {
        self.bad.as_ref().map(|(raw, _)| raw)
    }
}

impl<T> KnownValues<T> {
    pub(super) fn new(decode: Decoder<T>) -> Self {
        Self {
            decode,
            keys: BTreeMap::new(),
            is_known: false,
            failure: None,
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_known
    }

    /// Applies a list of all keys. A key that it lacks was deleted.
    pub(super) fn replace(&mut self, listed: Vec<RawValue>) -> Replaced {
        let mut earlier = std::mem::take(&mut self.keys);
        let mut has_changed = !self.is_known;
        let mut errors = Vec::new();
        self.is_known = true;

        for raw in listed {
            let key = raw.key.clone();
            let mut known = earlier.remove(&key).unwrap_or(KnownValue {
                good: None,
                bad: None,
            });

            // The bytes count too: after a loss of data, a new value may have the old index.
            if known.bad_raw().or(known.good_raw()) != Some(&raw) {
                has_changed = true;
                match raw.decode(&self.decode) {
                    Ok(value) => {
                        known.good = Some((raw, Arc::new(value)));
                        known.bad = None;
                    }
                    Err(error) => {
                        let error = Arc::new(error);
                        errors.push(Arc::clone(&error));
                        known.bad = Some((raw, error));
                    }
                }
            }
            self.keys.insert(key, known);
        }

        Replaced {
            has_changed: has_changed || !earlier.is_empty(),
            errors,
        }
    }

    /// Returns what a restart should begin with: the last good value of each key. A key without one
    /// has its bad value, so that it does not look deleted.
    pub(super) fn to_cache(&self) -> Vec<&RawValue> {
        self.keys
            .values()
            .filter_map(|known| known.good_raw().or(known.bad_raw()))
            .collect()
    }

    /// Returns the view for a watch of one key.
    pub(crate) fn value(&self) -> Value<T> {
        let known = self.keys.values().next();
        let good = known.and_then(|known| known.good.as_ref());
        let bad = known.and_then(|known| known.bad.as_ref());

        Value {
            value: good.map(|(_, value)| Arc::clone(value)),
            index: good.map_or(Index::ZERO, |(raw, _)| raw.index),
            is_known: self.is_known,
            error: bad
                .map(|(_, error)| error)
                .or(self.failure.as_ref())
                .cloned(),
        }
    }

    /// Returns the view for a watch of a prefix.
    pub(crate) fn values(&self) -> Values<T> {
        let mut values = BTreeMap::new();
        let mut bad = BTreeMap::new();
        for (key, known) in &self.keys {
            if let Some((_, value)) = &known.good {
                values.insert(key.clone(), Arc::clone(value));
            }
            if let Some((_, error)) = &known.bad {
                bad.insert(key.clone(), Arc::clone(error));
            }
        }

        Values {
            values,
            bad,
            is_known: self.is_known,
            error: self.failure.clone(),
        }
    }
}
