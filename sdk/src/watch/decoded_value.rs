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

    fn with(&self, error: Option<Arc<Error>>) -> Self {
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
        known: &Arc<Self>,
        update: Update<Option<A>>,
        read: impl FnOnce(A) -> (Index, Result<T, Error>),
    ) -> Option<Self> {
        match update {
            Update::Changed(None)
                if known.is_known && known.value.is_none() && known.error.is_none() =>
            {
                None
            }
            Update::Changed(None) => Some(Self {
                is_known: true,
                ..Self::unknown()
            }),
            Update::Changed(Some(found)) => match read(found) {
                // The index of a query may advance without a change of this value.
                (index, Ok(_)) if known.index == index && known.error.is_none() => None,
                (index, Ok(value)) => Some(Self {
                    value: Some(Arc::new(value)),
                    index,
                    is_known: true,
                    error: None,
                }),
                (_, Err(error)) => Some(Self {
                    is_known: true,
                    ..known.with(Some(Arc::new(error)))
                }),
            },
            // The latest value still cannot be decoded.
            Update::Unchanged if matches!(known.error.as_deref(), Some(Error::Decode { .. })) => {
                None
            }
            Update::Unchanged => known.error.is_some().then(|| known.with(None)),
            // The first error stays, a decoding error included.
            Update::Failed(error) => known
                .error
                .is_none()
                .then(|| known.with(Some(Arc::new(error)))),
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

    fn with(&self, error: Option<Arc<Error>>) -> Self {
        Self {
            values: self.values.clone(),
            bad: self.bad.clone(),
            is_known: self.is_known,
            error,
            seen: self.seen.clone(),
        }
    }

    pub(crate) fn next(
        known: &Arc<Self>,
        update: Update<Option<Vec<KvShown>>>,
        decode: &Decoder<T>,
    ) -> Option<Self> {
        let rows = match update {
            Update::Changed(rows) => rows.unwrap_or_default(),
            Update::Unchanged => return known.error.is_some().then(|| known.with(None)),
            Update::Failed(error) => {
                return known
                    .error
                    .is_none()
                    .then(|| known.with(Some(Arc::new(error))));
            }
        };
        let mut new = Self {
            is_known: true,
            ..Self::unknown()
        };
        for row in &rows {
            let key = row.key.to_string();
            let good = known.values.get(&key).cloned();
            let old = known.seen.get(&key) == Some(&row.modify_index);
            let read = match (old, known.bad.get(&key)) {
                (true, Some(bad)) => Err(Arc::clone(bad)),
                (true, None) => Ok(None),
                (false, _) => decoded(row, decode)
                    .map(|value| Some(Arc::new(value)))
                    .map_err(Arc::new),
            };
            let (value, bad) = match read {
                Ok(fresh) => (fresh.or(good), None),
                Err(error) => (good, Some(error)),
            };
            new.values.extend(value.map(|value| (key.clone(), value)));
            new.bad.extend(bad.map(|bad| (key.clone(), bad)));
            new.seen.insert(key, row.modify_index);
        }
        let same = known.is_known && known.error.is_none() && known.seen == new.seen;
        (!same).then_some(new)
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
