//! Former methods of the blocking [`Client`], which are now those of [`Client::kv`].

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::ReadOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::blocking::{Client, WatchedValue};
use crate::client::{KvPut, KvRemove, Read, Versioned};
use crate::error::Error;
use crate::watch::{Value, Values};

impl Client {
    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().get`")]
    pub fn kv_get(&self, key: &str, options: &ReadOptions) -> Result<Read<Option<KvShown>>, Error> {
        self.kv().get(key, options)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().list`")]
    pub fn kv_list(
        &self,
        prefix: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<KvShown>>, Error> {
        self.kv().list(prefix, options)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().keys`")]
    pub fn kv_keys(
        &self,
        prefix: &str,
        separator: Option<&str>,
        options: &ReadOptions,
    ) -> Result<Read<Vec<String>>, Error> {
        self.kv().keys(prefix, separator, options)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().put`")]
    pub fn kv_put(&self, key: &str, value: impl Into<Bytes>, how: &KvPut) -> Result<bool, Error> {
        self.kv().put(key, value, how)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().delete`")]
    pub fn kv_delete(&self, key: &str, what: KvRemove) -> Result<bool, Error> {
        self.kv().delete(key, what)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().get_as`")]
    pub fn kv_get_as<T: DeserializeOwned + 'static>(
        &self,
        key: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        self.kv().get_as(key)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().put_as`")]
    pub fn kv_put_as<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Error> {
        self.kv().put_as(key, value)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().cas_as`")]
    pub fn kv_cas_as<T: Serialize>(
        &self,
        key: &str,
        value: &T,
        expected: Index,
    ) -> Result<bool, Error> {
        self.kv().cas_as(key, value, expected)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().update`")]
    pub fn kv_update<T: Serialize + DeserializeOwned + 'static>(
        &self,
        key: &str,
        change: impl FnMut(Option<T>) -> T,
    ) -> Result<T, Error> {
        self.kv().update(key, change)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().watch`")]
    pub fn watch_key<T>(&self, key: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.kv().watch(key)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().watch_prefix`")]
    pub fn watch_prefix<T>(&self, prefix: &str) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.kv().watch_prefix(prefix)
    }
}
