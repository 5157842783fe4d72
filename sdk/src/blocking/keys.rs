//! Keys for the blocking client: read, written and watched.

use std::sync::Arc;

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::ReadOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::client::Client;
use super::watch::WatchedValue;
use crate::client::{KvPut, KvRemove, Read, Versioned};
use crate::error::Error;
use crate::watch::{Value, Values};

impl Client {
    /// Reads a key; none when it does not exist.
    ///
    /// # Errors
    /// As [`crate::Client::kv_get`].
    pub fn kv_get(&self, key: &str, options: &ReadOptions) -> Result<Read<Option<KvShown>>, Error> {
        self.run(|client| client.kv_get(key, options))
    }

    /// Reads all keys with a prefix, in order.
    ///
    /// # Errors
    /// As [`crate::Client::kv_list`].
    pub fn kv_list(
        &self,
        prefix: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<KvShown>>, Error> {
        self.run(|client| client.kv_list(prefix, options))
    }

    /// Lists the names of all keys with a prefix, up to a separator.
    ///
    /// # Errors
    /// As [`crate::Client::kv_keys`].
    pub fn kv_keys(
        &self,
        prefix: &str,
        separator: Option<&str>,
        options: &ReadOptions,
    ) -> Result<Read<Vec<String>>, Error> {
        self.run(|client| client.kv_keys(prefix, separator, options))
    }

    /// Writes a key; false when a condition of `how` did not hold.
    ///
    /// # Errors
    /// As [`crate::Client::kv_put`].
    pub fn kv_put(&self, key: &str, value: impl Into<Bytes>, how: &KvPut) -> Result<bool, Error> {
        self.run(|client| client.kv_put(key, value, how))
    }

    /// Deletes keys; false when the condition did not hold.
    ///
    /// # Errors
    /// As [`crate::Client::kv_delete`].
    pub fn kv_delete(&self, key: &str, what: KvRemove) -> Result<bool, Error> {
        self.run(|client| client.kv_delete(key, what))
    }

    /// Reads a key as JSON; none when it does not exist.
    ///
    /// # Errors
    /// As [`crate::Client::kv_get_as`].
    pub fn kv_get_as<T: DeserializeOwned + 'static>(
        &self,
        key: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        self.run(|client| client.kv_get_as(key))
    }

    /// Writes a key as JSON.
    ///
    /// # Errors
    /// As [`crate::Client::kv_put_as`].
    pub fn kv_put_as<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Error> {
        self.run(|client| client.kv_put_as(key, value))
    }

    /// Writes a key as JSON if it was last modified at this index.
    ///
    /// # Errors
    /// As [`crate::Client::kv_cas_as`].
    pub fn kv_cas_as<T: Serialize>(
        &self,
        key: &str,
        value: &T,
        expected: Index,
    ) -> Result<bool, Error> {
        self.run(|client| client.kv_cas_as(key, value, expected))
    }

    /// Updates a key as JSON without losing the changes of other clients.
    ///
    /// # Errors
    /// As [`crate::Client::kv_update`].
    pub fn kv_update<T: Serialize + DeserializeOwned + 'static>(
        &self,
        key: &str,
        change: impl FnMut(Option<T>) -> T,
    ) -> Result<T, Error> {
        self.run(|client| client.kv_update(key, change))
    }

    /// Watches a key whose value is JSON.
    ///
    /// # Errors
    /// As [`crate::Client::watch_key`].
    pub fn watch_key<T>(&self, key: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let inner = self.runtime.enter(|client| client.watch_key(key))?;
        Ok(WatchedValue {
            inner,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// Watches all keys with a prefix, whose values are JSON.
    ///
    /// # Errors
    /// As [`crate::Client::watch_prefix`].
    pub fn watch_prefix<T>(&self, prefix: &str) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let inner = self.runtime.enter(|client| client.watch_prefix(prefix))?;
        Ok(WatchedValue {
            inner,
            runtime: Arc::clone(&self.runtime),
        })
    }
}
