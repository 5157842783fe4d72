//! Keys, prefixes and config entries as live values of the application.
//!
//! Decides how a response changes what is known. A value that cannot be decoded does not replace
//! the last good one; the error is available in addition. A deleted key has no value. An outage
//! changes nothing. Created by [`crate::Client::watch_key`] and its siblings.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;

use super::query_loop::Update;
use crate::error::{Cause, Error};

/// Decodes the bytes of a value.
pub(crate) type Decoder<T> = Box<dyn Fn(&[u8]) -> Result<T, Cause> + Send + Sync>;

/// The state of a key or config entry.
#[derive(Debug)]
pub struct Value<T> {
    /// The last good value; none when the key does not exist.
    pub value: Option<Arc<T>>,
    /// The index at which the value was last modified; zero while there is none.
    pub index: Index,
    /// Whether the registry has responded at all.
    pub is_known: bool,
    /// Why the latest value cannot be decoded, or why the registry does not respond.
    pub error: Option<Arc<Error>>,
}

/// The state of all keys with a prefix.
#[derive(Debug)]
pub struct Values<T> {
    /// The last good values, by key.
    pub values: BTreeMap<String, Arc<T>>,
    /// Why the latest value of a key cannot be decoded.
    pub bad: BTreeMap<String, Arc<Error>>,
    /// Whether the registry has responded at all.
    pub is_known: bool,
    /// Why the registry does not respond.
    pub error: Option<Arc<Error>>,
    // When each value was last modified, so that unchanged values are not decoded again.
    seen: BTreeMap<String, Index>,
}

impl<T> Value<T> {
    pub(crate) fn unknown() -> Self {
        Self {
            value: None,
            index: Index::ZERO,
            is_known: false,
            error: None,
        }
    }

    fn with_error(&self, error: Option<Arc<Error>>) -> Self {
        Self {
            value: self.value.clone(),
            index: self.index,
            is_known: self.is_known,
            error,
        }
    }

    /// Applies an update; returns the new state, if it differs. `read` returns the index at which
    /// the value was last modified, and the value.
    pub(crate) fn next<A>(
        current: &Arc<Self>,
        update: Update<Option<A>>,
        read: impl FnOnce(A) -> (Index, Result<T, Error>),
    ) -> Option<Self> {
        match update {
            Update::Changed(None) => current.after_deletion(),
            Update::Changed(Some(row)) => {
                let (index, value) = read(row);
                current.after_write(index, value)
            }

            Update::Unchanged => match current.error.as_deref() {
                // A response ends an outage, but the latest value still cannot be decoded.
                None | Some(Error::Decode { .. }) => None,
                Some(_) => Some(current.with_error(None)),
            },

            // The first error stays, a decoding error included.
            Update::Failed(_) if current.error.is_some() => None,
            Update::Failed(error) => Some(current.with_error(Some(Arc::new(error)))),
        }
    }

    /// Returns the state after a response without the value, if it differs.
    fn after_deletion(&self) -> Option<Self> {
        let is_known_absent = self.is_known && self.value.is_none() && self.error.is_none();
        if is_known_absent {
            return None;
        }
        Some(Self {
            is_known: true,
            ..Self::unknown()
        })
    }

    /// Returns the state after a response with a value that was modified at `index`, if it differs.
    fn after_write(&self, index: Index, value: Result<T, Error>) -> Option<Self> {
        match value {
            // The index of a query may advance without a change of this value.
            Ok(_) if self.index == index && self.error.is_none() => None,
            Ok(value) => Some(Self {
                value: Some(Arc::new(value)),
                index,
                is_known: true,
                error: None,
            }),
            // The last good value stays.
            Err(error) => Some(Self {
                is_known: true,
                ..self.with_error(Some(Arc::new(error)))
            }),
        }
    }
}

impl<T> Values<T> {
    pub(crate) fn unknown() -> Self {
        Self {
            values: BTreeMap::new(),
            bad: BTreeMap::new(),
            is_known: false,
            error: None,
            seen: BTreeMap::new(),
        }
    }

    fn with_error(&self, error: Option<Arc<Error>>) -> Self {
        Self {
            values: self.values.clone(),
            bad: self.bad.clone(),
            is_known: self.is_known,
            error,
            seen: self.seen.clone(),
        }
    }

    /// Applies an update; returns the new state, if it differs.
    pub(crate) fn next(
        current: &Arc<Self>,
        update: Update<Option<Vec<KvShown>>>,
        decode: &Decoder<T>,
    ) -> Option<Self> {
        // The first error of an outage stays until the next response.
        let is_failing = current.error.is_some();
        let rows = match update {
            Update::Changed(rows) => rows.unwrap_or_default(),
            Update::Unchanged if is_failing => return Some(current.with_error(None)),
            Update::Unchanged => return None,
            Update::Failed(_) if is_failing => return None,
            Update::Failed(error) => return Some(current.with_error(Some(Arc::new(error)))),
        };

        // The response has all keys, so a key that it lacks was deleted.
        let mut new = Self {
            is_known: true,
            ..Self::unknown()
        };
        for row in &rows {
            new.add_row(row, current, decode);
        }

        let is_same = current.is_known && !is_failing && current.seen == new.seen;
        (!is_same).then_some(new)
    }

    /// Adds a key. Its value is decoded only if it was modified since the `previous` state.
    fn add_row(&mut self, row: &KvShown, previous: &Self, decode: &Decoder<T>) {
        let key = row.key.to_string();
        let last_good = previous.values.get(&key).cloned();
        let is_unmodified = previous.seen.get(&key) == Some(&row.modify_index);

        let (value, error) = if is_unmodified {
            (last_good, previous.bad.get(&key).cloned())
        } else {
            match decoded(row, decode) {
                Ok(value) => (Some(Arc::new(value)), None),
                Err(error) => (last_good, Some(Arc::new(error))),
            }
        };

        if let Some(value) = value {
            self.values.insert(key.clone(), value);
        }
        if let Some(error) = error {
            self.bad.insert(key.clone(), error);
        }
        self.seen.insert(key, row.modify_index);
    }
}

/// Decodes the value of a key.
pub(crate) fn decoded<T>(row: &KvShown, decode: &Decoder<T>) -> Result<T, Error> {
    let bytes = row.bytes().map_err(Cause::from);
    bytes
        .and_then(|bytes| decode(&bytes))
        .map_err(|source| Error::Decode {
            key: row.key.to_string(),
            source,
        })
}
