//! What the edges of one name share to get certificates by ACME. Only the sidecar uses it.

use std::sync::Arc;

use callboard_proto::Index;
use callboard_proto::api::acme::{RowWrite, RowWritten, StoredAcme};
use callboard_proto::api::query::{ReadOptions, escape};
use http::Method;
use parking_lot::Mutex;
use tracing::warn;

use super::handle::Client;
use super::typed::json;
use crate::error::{Cause, Error, chain};
use crate::registry::{Idempotency, decode, encode};
use crate::watch::last_good_file::{LastGood, Store, Writer};
use crate::watch::{KnownValues, QueryLoop, RawValue, Value, ValueSource, WatchedValue};

impl Client {
    /// Changes one row of an edge, if it still has the index that the write names.
    ///
    /// # Errors
    /// As for every request. The request is not sent twice.
    pub(crate) async fn write_acme_row(
        &self,
        edge: &str,
        write: &RowWrite,
    ) -> Result<RowWritten, Error> {
        let api = self.api();
        let path = format!("/v1/acme/row/{}", escape(edge));
        let target = api.target(&path, &ReadOptions::default());
        let body = encode("storing a certificate of the edge", write)?;

        let (doing, response) = api
            .call(&Method::PUT, &target, body, Idempotency::Unsafe)
            .await?;
        decode(&doing, &response.body)
    }

    /// Watches the state of an edge.
    ///
    /// # Errors
    /// As [`super::KvApi::watch`].
    pub(crate) fn watch_acme_state(
        &self,
        edge: &str,
    ) -> Result<WatchedValue<Value<StoredAcme>>, Error> {
        let registry = self.registry();
        let key = cache_key(edge);
        let path = format!("/v1/acme/state/{}", escape(edge));
        let source = ValueSource {
            key: key.clone(),
            store: None,
            query: QueryLoop::indexed_json(&registry, path),
            values_of: move |state| Ok(vec![RawValue::of_indexed_json(key.clone(), &state)]),
        };
        source.watch(&registry, Box::new(json), KnownValues::value)
    }

    /// Reads the responses to the challenges that the edges of a datacenter expect, and their index.
    ///
    /// # Errors
    /// As for every request.
    pub(crate) async fn acme_challenges(
        &self,
        edge: &str,
        options: &ReadOptions,
    ) -> Result<(Vec<String>, Index), Error> {
        let path = format!("/v1/acme/challenges/{}", escape(edge));
        let read = self.api().read(&path, options).await?;
        Ok((read.value, read.meta.index))
    }

    /// Opens the cache file of an edge, if there is a directory for it, and returns its content.
    pub(crate) async fn open_acme_cache(
        &self,
        edge: &str,
    ) -> Option<(AcmeCache, Option<StoredAcme>)> {
        let key = cache_key(edge);
        let store = self.base.store(&key).and_then(Store::for_private_data)?;

        let reading = tokio::task::spawn_blocking({
            let store = store.clone();
            move || read_cache(&store)
        });
        let content = reading.await.unwrap_or_else(|error| Err(error.into()));
        let content = content.unwrap_or_else(|error| {
            warn!(
                error = chain(&*error),
                "ignoring the cache file of the certificates"
            );
            None
        });

        // A client that shuts down waits for the last write, which follows the end of the writer.
        let registry = self.registry();
        let writer = Arc::new(Mutex::new(Some(store.start(registry.tasks()))));
        registry.tasks().spawn({
            let shutdown = registry.shutdown().clone();
            let writer = Arc::clone(&writer);
            async move {
                shutdown.cancelled().await;
                *writer.lock() = None;
            }
        });
        Some((AcmeCache { key, writer }, content))
    }
}

/// The file in which an edge keeps its certificates. The edge decides what it holds, because a
/// response of the registry may lack certificates that are still valid.
pub struct AcmeCache {
    key: String,
    /// None once the client shuts down.
    writer: Arc<Mutex<Option<Writer>>>,
}

impl AcmeCache {
    /// Replaces the content in the background.
    pub fn write(&self, state: &StoredAcme) {
        let value = RawValue::of_indexed_json(self.key.clone(), &serde_json::json!(state));
        let body = serde_json::to_vec(&[value]).expect("a value is plain data and always encodes");
        if let Some(writer) = &*self.writer.lock() {
            writer.write(LastGood::now(Index::ZERO, body.into()));
        }
    }
}

fn read_cache(store: &Store) -> Result<Option<StoredAcme>, Cause> {
    let Some(file) = store.load()? else {
        return Ok(None);
    };
    let values: Vec<RawValue> = serde_json::from_slice(&file.body)?;
    let state = values
        .first()
        .map(|value| value.decode(&(Box::new(json) as _)));
    Ok(state
        .transpose()
        .map_err(|_quotes_keys| "its content is invalid")?)
}

fn cache_key(edge: &str) -> String {
    format!("acme/{edge}")
}
