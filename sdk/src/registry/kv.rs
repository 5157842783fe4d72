//! Requests to `/v1/kv/…`.
//!
//! Conditional writes (`cas`, locks) are not sent twice: when the connection breaks after the
//! request was sent, the caller receives the error and reads the key to learn the result.

use std::fmt::{self, Write as _};

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::{ReadOptions, escape};
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;

use super::api::{Api, Read, decode, response_meta};
use super::api_request::Idempotency;
use crate::error::Error;

/// How a key is written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvPut {
    /// A number for the client's own use.
    pub flags: u64,
    /// Write only if the key was last modified at this index; 0: only if it does not exist.
    pub cas: Option<Index>,
    /// Acquire the lock for this session.
    pub acquire: Option<String>,
    /// Release the lock of this session.
    pub release: Option<String>,
}

/// Which keys are deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KvRemove {
    /// One key.
    #[default]
    One,
    /// One key, if it was last modified at this index.
    Cas(Index),
    /// All keys with this prefix.
    Prefix,
}

/// A key in a path. Its slashes are not escaped, because servers take the rest of the path as the
/// key.
struct Key<'a>(&'a str);

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, part) in self.0.split('/').enumerate() {
            if position > 0 {
                f.write_char('/')?;
            }
            // Unescaped dots would be resolved as relative path segments.
            match part {
                "." => f.write_str("%2e")?,
                ".." => f.write_str("%2e%2e")?,
                part => write!(f, "{}", escape(part))?,
            }
        }
        Ok(())
    }
}

/// Removes leading slashes, which no stored key has. Only for reads: deleting the prefix `/` must not
/// delete all keys.
pub(crate) fn stored_key(key: &str) -> &str {
    key.trim_start_matches('/')
}

/// Returns the path of a key.
pub(crate) fn kv_path(key: &str) -> String {
    format!("/v1/kv/{}", Key(key))
}

impl Api {
    pub(crate) async fn kv_get(
        &self,
        key: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<KvShown>>, Error> {
        let found = self
            .kv_read::<Vec<KvShown>>(kv_path(stored_key(key)), options)
            .await?;
        Ok(Read {
            value: found.value.and_then(|rows| rows.into_iter().next()),
            meta: found.meta,
        })
    }

    pub(crate) async fn kv_list(
        &self,
        prefix: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<KvShown>>, Error> {
        let found = self
            .kv_read(format!("{}?recurse", kv_path(stored_key(prefix))), options)
            .await?;
        Ok(Read {
            value: found.value.unwrap_or_default(),
            meta: found.meta,
        })
    }

    /// Reads keys; none when there is none.
    pub(crate) async fn kv_read<T: DeserializeOwned>(
        &self,
        path: String,
        options: &ReadOptions,
    ) -> Result<Read<Option<T>>, Error> {
        let response = self.read_raw(&path, options).await?;
        let doing = format!("GET {path}");

        // A 404 has an index too, from which a blocking query waits for the key to appear.
        if response.status == StatusCode::NOT_FOUND {
            return Ok(Read {
                meta: response_meta(&doing, &response)?,
                value: None,
            });
        }

        let response = response.success(&doing)?;
        Ok(Read {
            meta: response_meta(&doing, &response)?,
            value: Some(decode(&doing, &response.body)?),
        })
    }

    /// Writes a key; false when a condition of `how` did not hold.
    pub(crate) async fn kv_put(&self, key: &str, value: Bytes, how: &KvPut) -> Result<bool, Error> {
        let mut query = String::new();
        if how.flags != 0 {
            let _ = write!(query, "&flags={}", how.flags);
        }
        if let Some(index) = how.cas {
            let _ = write!(query, "&cas={index}");
        }
        for (name, session) in [("acquire", &how.acquire), ("release", &how.release)] {
            if let Some(session) = session {
                let _ = write!(query, "&{name}={}", escape(session));
            }
        }

        // Sent twice, a conditional write could report false although the first one took effect.
        let is_conditional = how.cas.is_some() || how.acquire.is_some() || how.release.is_some();
        let idempotency = if is_conditional {
            Idempotency::Unsafe
        } else {
            Idempotency::Safe
        };
        self.kv_write(&Method::PUT, key, &query, value, idempotency)
            .await
    }

    pub(crate) async fn kv_delete(&self, key: &str, what: KvRemove) -> Result<bool, Error> {
        let (query, idempotency) = match what {
            KvRemove::One => (String::new(), Idempotency::Safe),
            KvRemove::Cas(index) => (format!("&cas={index}"), Idempotency::Unsafe),
            KvRemove::Prefix => ("&recurse".to_owned(), Idempotency::Safe),
        };
        self.kv_write(&Method::DELETE, key, &query, Bytes::new(), idempotency)
            .await
    }

    /// Sends a write and returns whether it took effect. Each parameter of `query` begins with `&`.
    async fn kv_write(
        &self,
        method: &Method,
        key: &str,
        query: &str,
        body: Bytes,
        idempotency: Idempotency,
    ) -> Result<bool, Error> {
        let path = format!("{}?{}", kv_path(key), query.trim_start_matches('&'));
        let target = self.target(&path, &ReadOptions::default());
        let (doing, response) = self
            .call(method, target.trim_end_matches('?'), body, idempotency)
            .await?;
        decode(&doing, &response.body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_slashes() {
        for (key, path) in [
            ("a/b c", "a/b%20c"),
            ("a/../b", "a/%2e%2e/b"),
            ("a/", "a/"),
            ("ü?", "%C3%BC%3F"),
        ] {
            assert_eq!(Key(key).to_string(), path);
        }
    }
}
