//! What the edges of one name share to get certificates by ACME. Only the sidecar uses it.

use callboard_proto::Index;
use callboard_proto::api::acme::{AcmeState, StoredAcme};
use callboard_proto::api::query::{ReadOptions, escape};
use http::{Method, StatusCode};

use super::handle::Client;
use super::typed::json;
use crate::error::Error;
use crate::registry::{Idempotency, decode, encode};
use crate::watch::last_good_file::Store;
use crate::watch::{KnownValues, QueryLoop, RawValue, Value, ValueSource, WatchedValue};

impl Client {
    /// Reads the state of an edge; none if the registry has no place for it, as Consul has none.
    ///
    /// # Errors
    /// As for every request.
    pub(crate) async fn acme_state(&self, edge: &str) -> Result<Option<StoredAcme>, Error> {
        let doing = "reading the certificates of the edge";
        let options = ReadOptions::default();
        let response = self.api().read_raw(&path(edge), &options).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        let body = response.success(doing)?.body;
        decode(doing, &body).map(Some)
    }

    /// Replaces the state if its index is still `cas`, and returns whether it was.
    ///
    /// # Errors
    /// As for every request. The request is not sent twice.
    pub(crate) async fn replace_acme_state(
        &self,
        edge: &str,
        state: &AcmeState,
        cas: Index,
    ) -> Result<bool, Error> {
        let api = self.api();
        let path = format!("{}?cas={}", path(edge), cas.0);
        let target = api.target(&path, &ReadOptions::default());
        let body = encode("storing the certificates of the edge", state)?;

        let (doing, response) = api
            .call(&Method::PUT, &target, body, Idempotency::Unsafe)
            .await?;
        decode(&doing, &response.body)
    }

    /// Watches the state of an edge, and keeps it in the cache.
    ///
    /// # Errors
    /// As [`super::KvApi::watch`].
    pub(crate) fn watch_acme_state(
        &self,
        edge: &str,
    ) -> Result<WatchedValue<Value<StoredAcme>>, Error> {
        let registry = self.registry();
        let key = format!("acme/{edge}");
        let source = ValueSource {
            key: key.clone(),
            store: self.base.store(&key).and_then(Store::for_private_data),
            query: QueryLoop::indexed_json(&registry, path(edge)),
            values_of: move |state| Ok(vec![RawValue::of_indexed_json(key.clone(), &state)]),
        };
        source.watch(&registry, Box::new(json), KnownValues::value)
    }
}

fn path(edge: &str) -> String {
    format!("/v1/acme/state/{}", escape(edge))
}
