//! Keys: `/v1/kv/…`.
//!
//! Conditional writes (`cas`, locks) are not sent twice: when the connection breaks after the
//! request was sent, the caller receives the error and reads the key to learn the result.

use std::fmt::Write as _;

use bytes::Bytes;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::{ReadOptions, escape};

use super::handle::Client;
use crate::error::Error;
use crate::registry::{KvPut, KvRemove, Read, kv_path, stored_key};

/// The key store: keys as bytes or as values of the application, read, written and watched.
///
/// [`Client::kv`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct KvApi<'a> {
    pub(super) client: &'a Client,
}

impl KvApi<'_> {
    /// Reads a key with its flags, session and indexes; none when it does not exist. Its `value` is
    /// base64, which [`KvShown::bytes`] decodes. For the value alone, use [`Self::get_bytes`].
    ///
    /// # Errors
    /// As for every request: server unreachable, request refused, or a response that cannot be
    /// decoded.
    pub async fn get(
        self,
        key: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<KvShown>>, Error> {
        self.client.api().kv_get(key, options).await
    }

    /// Reads all keys with a prefix, in order. [`KvShown::bytes`] decodes their values.
    ///
    /// # Errors
    /// As for every request.
    pub async fn list(
        self,
        prefix: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<KvShown>>, Error> {
        self.client.api().kv_list(prefix, options).await
    }

    /// Lists the names of all keys with a prefix. With a separator, names are cut after its first
    /// occurrence after the prefix.
    ///
    /// # Errors
    /// As for every request.
    pub async fn keys(
        self,
        prefix: &str,
        separator: Option<&str>,
        options: &ReadOptions,
    ) -> Result<Read<Vec<String>>, Error> {
        let mut path = format!("{}?keys", kv_path(stored_key(prefix)));
        if let Some(separator) = separator {
            let _ = write!(path, "&separator={}", escape(separator));
        }
        let found = self.client.api().kv_read(path, options).await?;
        Ok(Read {
            value: found.value.unwrap_or_default(),
            meta: found.meta,
        })
    }

    /// Writes a key; false when a condition of `how` did not hold.
    ///
    /// # Errors
    /// As for every request. After [`Error::Unreachable`] or [`Error::Timeout`] the key may have
    /// been written.
    pub async fn put(self, key: &str, value: impl Into<Bytes>, how: &KvPut) -> Result<bool, Error> {
        self.client.api().kv_put(key, value.into(), how).await
    }

    /// Deletes keys; false when the condition did not hold.
    ///
    /// # Errors
    /// As for every request. After [`Error::Unreachable`] or [`Error::Timeout`] the keys may have
    /// been deleted.
    pub async fn delete(self, key: &str, what: KvRemove) -> Result<bool, Error> {
        self.client.api().kv_delete(key, what).await
    }
}
