//! Config entries: `/v1/config/…`, listed and watched as values of the application.

use callboard_proto::api::query::{ReadOptions, escape};
use serde::de::DeserializeOwned;

use super::handle::Client;
use super::typed::json;
use crate::error::Error;
use crate::registry::Read;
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
            values_of: move |entry| Ok(vec![RawValue::of_config_entry(key.clone(), &entry)]),
        };
        source.watch(&registry, Box::new(json), KnownValues::value)
    }
}
