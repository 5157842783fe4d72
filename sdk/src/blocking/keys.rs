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

/// The key store, as [`crate::client::KvApi`] with methods that block. [`Client::kv`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct KvApi<'a> {
    client: &'a Client,
}

impl Client {
    /// Reads, writes and watches keys.
    pub fn kv(&self) -> KvApi<'_> {
        KvApi { client: self }
    }
}

impl KvApi<'_> {
    /// Reads a key; none when it does not exist.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::get`].
    pub fn get(self, key: &str, options: &ReadOptions) -> Result<Read<Option<KvShown>>, Error> {
        self.client.run(|client| client.kv().get(key, options))
    }

    /// Reads all keys with a prefix, in order.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::list`].
    pub fn list(self, prefix: &str, options: &ReadOptions) -> Result<Read<Vec<KvShown>>, Error> {
        self.client.run(|client| client.kv().list(prefix, options))
    }

    /// Lists the names of all keys with a prefix, up to a separator.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::keys`].
    pub fn keys(
        self,
        prefix: &str,
        separator: Option<&str>,
        options: &ReadOptions,
    ) -> Result<Read<Vec<String>>, Error> {
        self.client
            .run(|client| client.kv().keys(prefix, separator, options))
    }

    /// Writes a key; false when a condition of `how` did not hold.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::put`].
    pub fn put(self, key: &str, value: impl Into<Bytes>, how: &KvPut) -> Result<bool, Error> {
        self.client.run(|client| client.kv().put(key, value, how))
    }

    /// Deletes keys; false when the condition did not hold.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::delete`].
    pub fn delete(self, key: &str, what: KvRemove) -> Result<bool, Error> {
        self.client.run(|client| client.kv().delete(key, what))
    }

    /// Reads a key as JSON; none when it does not exist.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::get_as`].
    pub fn get_as<T: DeserializeOwned + 'static>(
        self,
        key: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        self.client.run(|client| client.kv().get_as(key))
    }

    /// Reads a key as it was written; none when it does not exist.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::get_bytes`].
    pub fn get_bytes(self, key: &str) -> Result<Option<Versioned<Vec<u8>>>, Error> {
        self.client.run(|client| client.kv().get_bytes(key))
    }

    /// Writes a key as JSON.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::put_as`].
    pub fn put_as<T: Serialize>(self, key: &str, value: &T) -> Result<(), Error> {
        self.client.run(|client| client.kv().put_as(key, value))
    }

    /// Writes a key as JSON if it was last modified at this index.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::cas_as`].
    pub fn cas_as<T: Serialize>(
        self,
        key: &str,
        value: &T,
        expected: Index,
    ) -> Result<bool, Error> {
        self.client
            .run(|client| client.kv().cas_as(key, value, expected))
    }

    /// Updates a key as JSON without losing the changes of other clients.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::update`].
    pub fn update<T: Serialize + DeserializeOwned + 'static>(
        self,
        key: &str,
        change: impl FnMut(Option<T>) -> T,
    ) -> Result<T, Error> {
        self.client.run(|client| client.kv().update(key, change))
    }

    /// Watches a key whose value is JSON.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::watch`].
    pub fn watch<T>(self, key: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let inner = self.client.runtime.enter(|client| client.kv().watch(key))?;
        Ok(WatchedValue {
            inner,
            runtime: Arc::clone(&self.client.runtime),
        })
    }

    /// Watches all keys with a prefix, whose values are JSON.
    ///
    /// # Errors
    /// As [`crate::client::KvApi::watch_prefix`].
    pub fn watch_prefix<T>(self, prefix: &str) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let inner = self
            .client
            .runtime
            .enter(|client| client.kv().watch_prefix(prefix))?;
        Ok(WatchedValue {
            inner,
            runtime: Arc::clone(&self.client.runtime),
        })
    }
}
