//! Keys as values of the application: read, written and watched. JSON, unless a
//! decoder is given.

use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::ReadOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;
use twox_hash::XxHash3_64;

use super::kv::KvApi;
use crate::error::{Cause, Error};
use crate::registry::{KvPut, kv_path, stored_key};
use crate::watch::last_good_file::Store;
use crate::watch::{
    BlockingQuery, Decoder, KnownValues, QueryLoop, RawValue, Value, ValueSource, Values,
    WatchedValue, query_settings,
};

/// How often [`KvApi::update`] tries when other clients write at the same time.
const UPDATES_MAX: usize = 64;
/// After this many conflicts, the pause between two attempts stops growing.
const BACKOFF_STEPS_MAX: usize = 5;

/// A value with the index that a compare-and-swap needs.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned<T> {
    /// The value.
    pub value: T,
    /// The index at which the value was last modified.
    pub index: Index,
}

pub(super) fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Cause> {
    serde_json::from_slice(bytes).map_err(Cause::from)
}

fn encoded<T: Serialize>(key: &str, value: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| Error::Decode {
        key: key.to_owned(),
        source: error.into(),
    })
}

fn raw_values(rows: Vec<KvShown>) -> Result<Vec<RawValue>, Error> {
    rows.iter().map(RawValue::of_key).collect()
}

/// Consoles create a folder as an empty key that ends with a slash. It is no setting.
fn values_without_folders(rows: Vec<KvShown>) -> Result<Vec<RawValue>, Error> {
    let mut values = raw_values(rows)?;
    values.retain(|value| !value.is_folder());
    Ok(values)
}

impl KvApi<'_> {
    /// Reads a key as JSON; none when it does not exist.
    ///
    /// # Errors
    /// As for every request, and [`Error::Decode`] when the value does not fit the type.
    pub async fn get_as<T: DeserializeOwned + 'static>(
        self,
        key: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        self.get_decoded(key, Box::new(json)).await
    }

    /// Reads a key as it was written; none when it does not exist.
    ///
    /// # Errors
    /// As for every request.
    pub async fn get_bytes(self, key: &str) -> Result<Option<Versioned<Vec<u8>>>, Error> {
        self.get_decoded(key, Box::new(|bytes| Ok(bytes.to_vec())))
            .await
    }

    async fn get_decoded<T>(
        self,
        key: &str,
        decode: Decoder<T>,
    ) -> Result<Option<Versioned<T>>, Error> {
        let Some(row) = self.get(key, &ReadOptions::default()).await?.value else {
            return Ok(None);
        };
        Ok(Some(Versioned {
            value: RawValue::of_key(&row)?.decode(&decode)?,
            index: row.modify_index,
        }))
    }

    /// Writes a key as JSON, regardless of its current value.
    ///
    /// # Errors
    /// As for every request, and [`Error::Decode`] when the value cannot be encoded as JSON.
    pub async fn put_as<T: Serialize>(self, key: &str, value: &T) -> Result<(), Error> {
        self.put(key, encoded(key, value)?, &KvPut::default())
            .await
            .map(drop)
    }

    /// Writes a key as JSON if it was last modified at this index; with index zero, if it does not
    /// exist. Returns false when another client modified it.
    ///
    /// # Errors
    /// As [`Self::put_as`]. After [`Error::Unreachable`] or [`Error::Timeout`] the key may have
    /// been written.
    pub async fn cas_as<T: Serialize>(
        self,
        key: &str,
        value: &T,
        expected: Index,
    ) -> Result<bool, Error> {
        let how = KvPut {
            cas: Some(expected),
            ..KvPut::default()
        };
        self.put(key, encoded(key, value)?, &how).await
    }

    /// Updates a key as JSON without losing the changes of other clients: reads it, calls `change`,
    /// writes the result if the key was not modified in between, and otherwise starts again.
    /// Returns the written value. `change` may be called several times.
    ///
    /// # Errors
    /// As [`Self::cas_as`], and [`Error::Bound`] after 64 attempts; nothing was written then.
    pub async fn update<T>(
        self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<T, Error>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        for tries in 0..UPDATES_MAX {
            let (old, index) = match self.get_as::<T>(key).await? {
                Some(old) => (Some(old.value), old.index),
                // With index zero, the write succeeds only if the key still does not exist.
                None => (None, Index::ZERO),
            };

            let new = change(old);
            if self.cas_as(key, &new, index).await? {
                return Ok(new);
            }

            // Another client wrote in between. The jitter of the pause keeps the two apart.
            let pause = self
                .client
                .registry()
                .backoff(tries.min(BACKOFF_STEPS_MAX) as u32);
            tokio::time::sleep(pause).await;
        }

        Err(Error::Bound {
            what: "attempts to update a key that other clients update",
            max: UPDATES_MAX,
        })
    }

    /// Watches a key whose value is JSON. [`WatchedValue::ready`] waits for the first value.
    ///
    /// An invalid value and a failure of the registry are logged, and the last good value stays.
    /// With [`crate::ClientBuilder::cache_keys`] it also survives a restart.
    ///
    /// # Errors
    /// [`Error::Bound`] when too many keys, entries and sessions are followed, [`Error::Closed`]
    /// after a shutdown.
    pub fn watch<T>(self, key: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.watch_with(key, json)
    }

    /// Watches a key with a decoder for its value. The decoder's errors are logged, so they should
    /// not quote a secret value.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn watch_with<T, D>(self, key: &str, decode: D) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: Send + Sync + 'static,
        D: Fn(&[u8]) -> Result<T, Cause> + Send + Sync + 'static,
    {
        let registry = self.client.registry();
        let key = stored_key(key);
        let path = kv_path(key);
        let source = ValueSource {
            key: key.to_owned(),
            store: self.key_store(key, &path),
            query: QueryLoop::row(&registry, path, self.query()),
            values_of: |row| raw_values(vec![row]),
        };
        source.watch(&registry, Box::new(decode), KnownValues::value)
    }

    /// Watches all keys with a prefix, whose values are JSON.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn watch_prefix<T>(self, prefix: &str) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.watch_prefix_with(prefix, json)
    }

    /// Watches all keys with a prefix, with a decoder for their values.
    ///
    /// # Errors
    /// As [`Self::watch`].
    pub fn watch_prefix_with<T, D>(
        self,
        prefix: &str,
        decode: D,
    ) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: Send + Sync + 'static,
        D: Fn(&[u8]) -> Result<T, Cause> + Send + Sync + 'static,
    {
        let registry = self.client.registry();
        let prefix = stored_key(prefix);
        let path = format!("{}?recurse", kv_path(prefix));
        let source = ValueSource {
            key: prefix.to_owned(),
            store: self.key_store(prefix, &path),
            query: QueryLoop::json(&registry, path, self.query()),
            values_of: values_without_folders,
        };
        source.watch(&registry, Box::new(decode), KnownValues::values)
    }

    /// Returns the cache file for the watch of a key or prefix at `path`, if it may be saved.
    fn key_store(self, key: &str, path: &str) -> Option<Store> {
        let allowed = &self.client.base.config.cache_keys;
        if !allowed
            .iter()
            .any(|prefix| key.starts_with(stored_key(prefix)))
        {
            return None;
        }

        // A hash, because the names of cache files ignore case and keys do not.
        let hash = XxHash3_64::oneshot(path.as_bytes());
        self.client.base.store(&format!("kv/{hash:016x}"))
    }

    fn query(self) -> BlockingQuery {
        BlockingQuery::new(query_settings(&self.client.registry()))
    }
}
