//! Config entries: `/v1/config/…`, read, written and watched as values of the application.

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::api::query::{ReadOptions, escape};
use http::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handle::Client;
use super::typed::{Versioned, json};
use crate::error::Error;
use crate::registry::{Idempotency, Read, decode, encode};
use crate::watch::{KnownValues, QueryLoop, RawValue, Value, ValueSource, WatchedValue};

/// Config entries, such as `service-defaults`. [`Client::config_entries`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct ConfigEntryApi<'a> {
    pub(super) client: &'a Client,
}

impl ConfigEntryApi<'_> {
    /// Returns the config entries of a kind.
    ///
    /// # Errors
    /// As for every request; [`Error::Status`] with 400 or 500 for an unknown kind.
    pub async fn list<T: DeserializeOwned>(
        self,
        kind: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<T>>, Error> {
        self.client
            .api()
            .read(&format!("/v1/config/{}", escape(kind)), options)
            .await
    }

    /// Reads an entry; none when it does not exist.
    ///
    /// # Errors
    /// As [`Self::list`], and [`Error::Decode`] when the entry does not fit the type.
    pub async fn get<T: DeserializeOwned>(
        self,
        kind: &str,
        name: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Indexed {
            modify_index: Index,
        }

        let api = self.client.api();
        let response = api
            .read_raw(&path(kind, name), &ReadOptions::default())
            .await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        let doing = format!("reading the config entry {kind}/{name}");
        let body = response.success(&doing)?.body;
        Ok(Some(Versioned {
            value: decode(&doing, &body)?,
            index: decode::<Indexed>(&doing, &body)?.modify_index,
        }))
    }

    /// Creates or replaces an entry: any value whose JSON has `Kind` and `Name`.
    ///
    /// ```no_run
    /// # async fn example(client: callboard::Client) -> Result<(), callboard::Error> {
    /// let entry = serde_json::json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
    /// client.config_entries().put(&entry).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for every request; [`Error::Status`] says why an entry is refused.
    pub async fn put(self, entry: &impl Serialize) -> Result<(), Error> {
        let api = self.client.api();
        api.put_json(&api.target("/v1/config", &ReadOptions::default()), entry)
            .await
    }

    /// Writes an entry if it is unchanged since [`Self::get`] returned `index`, or with
    /// [`Index::ZERO`] if it does not exist. Returns whether it was written.
    ///
    /// # Errors
    /// As [`Self::put`]. The request is not sent twice, so read the entry after a broken connection.
    pub async fn cas(self, entry: &impl Serialize, index: Index) -> Result<bool, Error> {
        let api = self.client.api();
        let target = api.target(
            &format!("/v1/config?cas={}", index.0),
            &ReadOptions::default(),
        );
        let body = encode("writing a config entry", entry)?;

        let (doing, response) = api
            .call(&Method::PUT, &target, body, Idempotency::Unsafe)
            .await?;
        decode(&doing, &response.body)
    }

    /// Deletes an entry, if it exists.
    ///
    /// # Errors
    /// As for every request; [`Error::Status`] when another entry needs this one.
    pub async fn delete(self, kind: &str, name: &str) -> Result<(), Error> {
        let api = self.client.api();
        let target = api.target(&path(kind, name), &ReadOptions::default());
        api.call(&Method::DELETE, &target, Bytes::new(), Idempotency::Safe)
            .await
            .map(drop)
    }

    /// Watches a config entry, decoded from JSON: [`callboard_proto::api::config::ConfigShown`], or
    /// a type of the application. It is kept in [`crate::ClientBuilder::cache_dir`], as rules are.
    ///
    /// # Errors
    /// As [`super::KvApi::watch`].
    pub fn watch<T>(self, kind: &str, name: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let registry = self.client.registry();
        let key = format!("{kind}/{name}");
        let source = ValueSource {
            key: key.clone(),
            store: self.client.base.store(&format!("config/entry/{key}")),
            query: QueryLoop::config_entry(&registry, kind, name),
            values_of: move |entry| Ok(vec![RawValue::of_indexed_json(key.clone(), &entry)]),
        };
        source.watch(&registry, Box::new(json), KnownValues::value)
    }
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/config/{}/{}", escape(kind), escape(name))
}
