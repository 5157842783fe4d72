//! Former methods of [`Client`], which are now those of its groups, such as `kv().get` for `kv_get`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use callboard_proto::api::agent::{AgentService, ServiceRequest};
use callboard_proto::api::catalog::{CatalogNode, CatalogService, NodeShown};
use callboard_proto::api::check::CheckRequest;
use callboard_proto::api::event::UserEvent;
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::kv::KvShown;
use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::session::{Session, SessionRequest};
use callboard_proto::definition::Figures;
use callboard_proto::{CheckStatus, Index};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::balance::Balancer;
use crate::call::ServiceCallStats;
use crate::client::{Client, EventFilter, Versioned};
use crate::error::{Cause, Error};
use crate::lock::{self, SessionSettings};
use crate::net::RequestBody;
use crate::registry::{ApiResponse, KvPut, KvRemove, Read, StreamedResponse};
use crate::watch::{EventWatch, Value, Values, WatchView, WatchedValue};

impl Client {
    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().info`")]
    pub async fn agent_self(&self) -> Result<serde_json::Value, Error> {
        self.agent().info().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().members`")]
    pub async fn agent_members(&self) -> Result<Vec<serde_json::Value>, Error> {
        self.agent().members().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().services`")]
    pub async fn agent_services(&self) -> Result<BTreeMap<String, AgentService>, Error> {
        self.agent().services().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().checks`")]
    pub async fn agent_checks(&self) -> Result<BTreeMap<String, HealthCheck>, Error> {
        self.agent().checks().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().register_service`")]
    pub async fn agent_service_register(&self, service: &ServiceRequest) -> Result<(), Error> {
        self.agent().register_service(service).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().deregister_service`")]
    pub async fn agent_service_deregister(&self, id: &str) -> Result<(), Error> {
        self.agent().deregister_service(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().service_maintenance`")]
    pub async fn agent_service_maintenance(
        &self,
        id: &str,
        on: bool,
        reason: &str,
    ) -> Result<(), Error> {
        self.agent().service_maintenance(id, on, reason).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().node_maintenance`")]
    pub async fn agent_maintenance(&self, on: bool, reason: &str) -> Result<(), Error> {
        self.agent().node_maintenance(on, reason).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().register_check`")]
    pub async fn agent_check_register(&self, check: &CheckRequest) -> Result<(), Error> {
        self.agent().register_check(check).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().deregister_check`")]
    pub async fn agent_check_deregister(&self, id: &str) -> Result<(), Error> {
        self.agent().deregister_check(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `agent().update_check`")]
    pub async fn agent_check_update(
        &self,
        id: &str,
        status: CheckStatus,
        output: &str,
        figures: Option<Figures>,
    ) -> Result<(), Error> {
        self.agent().update_check(id, status, output, figures).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `status().leader`")]
    pub async fn status_leader(&self) -> Result<String, Error> {
        self.status().leader().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `status().peers`")]
    pub async fn status_peers(&self) -> Result<Vec<String>, Error> {
        self.status().peers().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `health().service`")]
    pub async fn health_service(
        &self,
        service: &str,
        passing: bool,
        options: &ReadOptions,
    ) -> Result<Read<Vec<ServiceEntry>>, Error> {
        self.health().service(service, passing, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `health().node`")]
    pub async fn health_node(
        &self,
        node: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.health().node(node, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `health().checks`")]
    pub async fn health_checks(
        &self,
        service: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.health().checks(service, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `health().state`")]
    pub async fn health_state(
        &self,
        state: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.health().state(state, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `catalog().services`")]
    pub async fn catalog_services(
        &self,
        options: &ReadOptions,
    ) -> Result<Read<BTreeMap<String, Vec<String>>>, Error> {
        self.catalog().services(options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `catalog().service`")]
    pub async fn catalog_service(
        &self,
        service: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<CatalogService>>, Error> {
        self.catalog().service(service, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `catalog().nodes`")]
    pub async fn catalog_nodes(
        &self,
        options: &ReadOptions,
    ) -> Result<Read<Vec<NodeShown>>, Error> {
        self.catalog().nodes(options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `catalog().node`")]
    pub async fn catalog_node(
        &self,
        node: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<CatalogNode>>, Error> {
        self.catalog().node(node, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `catalog().datacenters`")]
    pub async fn catalog_datacenters(&self) -> Result<Vec<String>, Error> {
        self.catalog().datacenters().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `events().fire`")]
    pub async fn event_fire(
        &self,
        name: &str,
        payload: impl Into<Bytes>,
        filter: &EventFilter,
    ) -> Result<UserEvent, Error> {
        self.events().fire(name, payload, filter).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `events().list`")]
    pub async fn event_list(
        &self,
        name: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<UserEvent>>, Error> {
        self.events().list(name, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `events().watch`")]
    pub async fn watch_events(&self, name: &str) -> Result<EventWatch, Error> {
        self.events().watch(name).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().get`")]
    pub async fn kv_get(
        &self,
        key: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<KvShown>>, Error> {
        self.kv().get(key, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().list`")]
    pub async fn kv_list(
        &self,
        prefix: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<KvShown>>, Error> {
        self.kv().list(prefix, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().keys`")]
    pub async fn kv_keys(
        &self,
        prefix: &str,
        separator: Option<&str>,
        options: &ReadOptions,
    ) -> Result<Read<Vec<String>>, Error> {
        self.kv().keys(prefix, separator, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().put`")]
    pub async fn kv_put(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        how: &KvPut,
    ) -> Result<bool, Error> {
        self.kv().put(key, value, how).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().delete`")]
    pub async fn kv_delete(&self, key: &str, what: KvRemove) -> Result<bool, Error> {
        self.kv().delete(key, what).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `sessions().start`")]
    pub async fn session(&self, settings: &SessionSettings) -> Result<lock::Session, Error> {
        self.sessions().start(settings).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `sessions().create`")]
    pub async fn session_create(&self, request: &SessionRequest) -> Result<String, Error> {
        self.sessions().create(request).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `sessions().destroy`")]
    pub async fn session_destroy(&self, id: &str) -> Result<(), Error> {
        self.sessions().destroy(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `sessions().renew`")]
    pub async fn session_renew(&self, id: &str) -> Result<Option<Session>, Error> {
        self.sessions().renew(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `sessions().info`")]
    pub async fn session_info(
        &self,
        id: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<Session>>, Error> {
        self.sessions().info(id, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `sessions().list`")]
    pub async fn session_list(&self, options: &ReadOptions) -> Result<Read<Vec<Session>>, Error> {
        self.sessions().list(options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `raw().request`")]
    pub async fn request(
        &self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
    ) -> Result<ApiResponse, Error> {
        self.raw().request(method, target, body).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `raw().request_within`")]
    pub async fn request_within(
        &self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        self.raw()
            .request_within(method, target, body, timeout)
            .await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `raw().request_streamed`")]
    pub async fn request_streamed(
        &self,
        method: Method,
        target: &str,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<StreamedResponse, Error> {
        self.raw()
            .request_streamed(method, target, body, timeout)
            .await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `raw().upload`")]
    pub async fn upload(
        &self,
        target: &str,
        body: impl RequestBody,
        timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        self.raw().upload(target, body, timeout).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `stats().calls`")]
    #[must_use]
    pub fn calls(&self) -> Vec<ServiceCallStats> {
        self.stats().calls()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `stats().watches`")]
    #[must_use]
    pub fn watches(&self) -> Vec<WatchView> {
        self.stats().watches()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `stats().balancers`")]
    #[must_use]
    pub fn balancers(&self) -> Vec<Balancer> {
        self.stats().balancers()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().get_as`")]
    pub async fn kv_get_as<T: DeserializeOwned + 'static>(
        &self,
        key: &str,
    ) -> Result<Option<Versioned<T>>, Error> {
        self.kv().get_as(key).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().put_as`")]
    pub async fn kv_put_as<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Error> {
        self.kv().put_as(key, value).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().cas_as`")]
    pub async fn kv_cas_as<T: Serialize>(
        &self,
        key: &str,
        value: &T,
        expected: Index,
    ) -> Result<bool, Error> {
        self.kv().cas_as(key, value, expected).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().update`")]
    pub async fn kv_update<T>(
        &self,
        key: &str,
        change: impl FnMut(Option<T>) -> T,
    ) -> Result<T, Error>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        self.kv().update(key, change).await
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
    #[deprecated(since = "0.7.0", note = "use `kv().watch_with`")]
    pub fn watch_key_with<T, D>(
        &self,
        key: &str,
        decode: D,
    ) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: Send + Sync + 'static,
        D: Fn(&[u8]) -> Result<T, Cause> + Send + Sync + 'static,
    {
        self.kv().watch_with(key, decode)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().watch_prefix`")]
    pub fn watch_prefix<T>(&self, prefix: &str) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.kv().watch_prefix(prefix)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `kv().watch_prefix_with`")]
    pub fn watch_prefix_with<T, D>(
        &self,
        prefix: &str,
        decode: D,
    ) -> Result<WatchedValue<Values<T>>, Error>
    where
        T: Send + Sync + 'static,
        D: Fn(&[u8]) -> Result<T, Cause> + Send + Sync + 'static,
    {
        self.kv().watch_prefix_with(prefix, decode)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `config_entries().list`")]
    pub async fn config_list<T: DeserializeOwned>(
        &self,
        kind: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<T>>, Error> {
        self.config_entries().list(kind, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.7.0", note = "use `config_entries().watch`")]
    pub fn watch_config<T>(&self, kind: &str, name: &str) -> Result<WatchedValue<Value<T>>, Error>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        self.config_entries().watch(kind, name)
    }
}
