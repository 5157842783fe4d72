//! Keys and config entries as values of the application: read, written and watched. JSON, unless a
//! decoder is given.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::{ReadOptions, escape};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handle::Client;
use crate::error::{Cause, Error};
use crate::registry::{KvPut, Read, kv_path};
use crate::watch::{
    BlockingQuery, Decoder, QueryLoop, Value, Values, WatchedValue, decoded, query_settings,
};

/// How often [`Client::kv_update`] tries when other clients write at the same time.
const UPDATES_MAX: usize = 64;
/// After this many conflicts, the pause between two attempts stops growing.
const BACKOFF_STEPS_MAX: usize = 5;

/// A value with the index that a compare-and-swap needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The value.
    pub value: T,
    /// The index at which the value was last modified.
    pub index: Index,
}

fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Cause> {
    serde_json::from_slice(bytes).map_err(Cause::from)
}

fn encoded<T: Serialize>(key: &str, value: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| Error::Decode {
        key: key.to_owned(),
        source: error.into(),
    })
}

/// Returns the index of a config entry, and the entry as a value of the application.
fn decode_entry<T: DeserializeOwned>(
    key: &str,
    entry: serde_json::Value,
) -> (Index, Result<T, Error>) {
    let index = Index(entry["ModifyIndex"].as_u64().unwrap_or_default());
    let value = serde_json::from_value(entry).map_err(|error| Error::Decode {
        key: key.to_owned(),
        source: error.into(),
    });
    (index, value)
}

impl Client {
    /// Reads a key as JSON; none when it does not exist.
    ///
    /// # Errors
    /// As for every request, and [`Error::Decode`] when the value does not fit the type.
    pub async fn kv_get_as<T: DeserializeOwned + 'static>(
        &self,
        key: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        let Some(row) = self.kv_get(key, &ReadOptions::default()).await?.value else {
            return Ok(None);
        };
        let decode: Decoder<T> = Box::new(json);
        Ok(Some(Versioned {
            value: decoded(&row, &decode)?,
            index: row.modify_index,
        }))
    }

    /// Writes a key as JSON, regardless of its current value.
    ///
    /// # Errors
    /// As for every request, and [`Error::Decode`] when the value cannot be encoded as JSON.
    pub async fn kv_put_as<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Error> {
        self.kv_put(key, encoded(key, value)?, &KvPut::default())
            .await
            .map(drop)
    }

    /// Writes a key as JSON if it was last modified at this index; with index zero, if it does not
    /// exist. Returns false when another client modified it.
    ///
    /// # Errors
    /// As [`Self::kv_put_as`]. After [`Error::Unreachable`] or [`Error::Timeout`] the key may have
    /// been written.
    pub async fn kv_cas_as<T: Serialize>(
        &self,
        key: &str,
        value: &T,
        expected: Index,
    ) -> Result<bool, Error> {
        let how = KvPut {
            cas: Some(expected),
            ..KvPut::default()
        };
        self.kv_put(key, encoded(key, value)?, &how).await
    }

    /// Updates a key as JSON without losing the changes of other clients: reads it, calls `change`,
    /// writes the result if the key was not modified in between, and otherwise starts again.
    /// Returns the written value. `change` may be called several times.
    ///
    /// # Errors
    /// As [`Self::kv_cas_as`], and [`Error::Bound`] after 64 attempts; nothing was written then.
    pub async fn kv_update<T>(
        &self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<T, Error>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        for tries in 0..UPDATES_MAX {
            let (old, index) = match self.kv_get_as::<T>(key).await? {
                Some(old) => (Some(old.value), old.index),
                // With index zero, the write succeeds only if the key still does not exist.
                None => (None, Index::ZERO),
            };

            let new = change(old);
            if self.kv_cas_as(key, &new, index).await? {
                return Ok(new);
            }

            // Another client wrote in between. The jitter of the pause keeps the two apart.
            let pause = self.registry().backoff(tries.min(BACKOFF_STEPS_MAX) as u32);
            tokio::time::sleep(pause).await;
        }

        Err(Error::Bound {
            what: "attempts to update a key that other clients update",
            max: UPDATES_MAX,
        })
    }

    /// Watches a key whose value is JSON.
    ///
    /// # Errors
    /// [`Error::Bound`] when too many keys, entries and sessions are followed, [`Error::Closed`]
    /// after a shutdown.
    pub fn watch_key<T>(&self, key: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.watch_key_with(key, json)
    }

    /// Watches a key with a decoder for its value.
    ///
    /// # Errors
    /// As [`Self::watch_key`].
    pub fn watch_key_with<T, D>(
        &self,
        key: &str,
        decode: D,
    ) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: Send + Sync + 'static,
        D: Fn(&[u8]) -> Result<T, Cause> + Send + Sync + 'static,
    {
        let decode: Decoder<T> = Box::new(decode);
        let query = QueryLoop::row(&self.registry(), kv_path(key), self.query());

        WatchedValue::start(
            &self.registry(),
            query,
            Value::unknown(),
            move |previous: &Arc<Value<T>>, update| {
                Value::next(previous, update, |row: KvShown| {
                    (row.modify_index, decoded(&row, &decode))
                })
            },
        )
    }

    /// Watches all keys with a prefix, whose values are JSON.
    ///
    /// # Errors
    /// As [`Self::watch_key`].
    pub fn watch_prefix<T>(&self, prefix: &str) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.watch_prefix_with(prefix, json)
    }

    /// Watches all keys with a prefix, with a decoder for their values.
    ///
    /// # Errors
    /// As [`Self::watch_key`].
    pub fn watch_prefix_with<T, D>(
        &self,
        prefix: &str,
        decode: D,
    ) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: Send + Sync + 'static,
        D: Fn(&[u8]) -> Result<T, Cause> + Send + Sync + 'static,
    {
        let decode: Decoder<T> = Box::new(decode);
        let path = format!("{}?recurse", kv_path(prefix));
        let query = QueryLoop::json(&self.registry(), path, self.query());

        WatchedValue::start(
            &self.registry(),
            query,
            Values::unknown(),
            move |previous, update| Values::next(previous, update, &decode),
        )
    }

    /// Watches a config entry, decoded from JSON: [`callboard_proto::api::config::ConfigShown`], or
    /// a type of the application.
    ///
    /// # Errors
    /// As [`Self::watch_key`].
    pub fn watch_config<T>(&self, kind: &str, name: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let query = QueryLoop::config_entry(&self.registry(), kind, name);
        let key = format!("{kind}/{name}");

        WatchedValue::start(
            &self.registry(),
            query,
            Value::unknown(),
            move |previous: &Arc<Value<T>>, update| {
                Value::next(previous, update, |entry| decode_entry(&key, entry))
            },
        )
    }

    /// Returns the config entries of a kind.
    ///
    /// # Errors
    /// As for every request; [`Error::Status`] with 400 or 500 for an unknown kind.
    pub async fn config_list<T: DeserializeOwned>(
        &self,
        kind: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<T>>, Error> {
        self.api()
            .read(&format!("/v1/config/{}", escape(kind)), options)
            .await
    }

    fn query(&self) -> BlockingQuery {
        BlockingQuery::new(query_settings(&self.registry()))
    }
}
