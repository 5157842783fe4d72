//! The catalog and its health: `/v1/catalog/…` and `/v1/health/…`, each request sent once.
//!
//! With an index in the options, a request becomes a blocking query. [`Client::watch`] repeats such
//! queries for the lifetime of a program.

use std::collections::BTreeMap;

use callboard_proto::api::catalog::{CatalogNode, CatalogService, NodeShown};
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::query::{ReadOptions, escape};

use super::handle::Client;
use crate::error::Error;
use crate::registry::Read;

impl Client {
    /// Returns the instances of a service with their checks; only the passing ones if requested.
    ///
    /// # Errors
    /// As for every request: server unreachable, request refused, or a response that cannot be
    /// decoded.
    pub async fn health_service(
        &self,
        service: &str,
        passing: bool,
        options: &ReadOptions,
    ) -> Result<Read<Vec<ServiceEntry>>, Error> {
        let passing = if passing { "?passing" } else { "" };
        self.api()
            .read(
                &format!("/v1/health/service/{}{passing}", escape(service)),
                options,
            )
            .await
    }

    /// Returns the checks of a node.
    ///
    /// # Errors
    /// As for every request.
    pub async fn health_node(
        &self,
        node: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.api()
            .read(&format!("/v1/health/node/{}", escape(node)), options)
            .await
    }

    /// Returns the checks of a service.
    ///
    /// # Errors
    /// As for every request.
    pub async fn health_checks(
        &self,
        service: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.api()
            .read(&format!("/v1/health/checks/{}", escape(service)), options)
            .await
    }

    /// Returns the checks in a state: `passing`, `warning`, `critical` or `any`.
    ///
    /// # Errors
    /// As for every request.
    pub async fn health_state(
        &self,
        state: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.api()
            .read(&format!("/v1/health/state/{}", escape(state)), options)
            .await
    }

    /// Returns the names of all services with their tags.
    ///
    /// # Errors
    /// As for every request.
    pub async fn catalog_services(
        &self,
        options: &ReadOptions,
    ) -> Result<Read<BTreeMap<String, Vec<String>>>, Error> {
        // Go writes null for an empty list of tags.
        let read: Read<BTreeMap<String, Option<Vec<String>>>> =
            self.api().read("/v1/catalog/services", options).await?;
        let services = read.value.into_iter();
        Ok(Read {
            value: services
                .map(|(name, tags)| (name, tags.unwrap_or_default()))
                .collect(),
            meta: read.meta,
        })
    }

    /// Returns the instances of a service, regardless of their health.
    ///
    /// # Errors
    /// As for every request.
    pub async fn catalog_service(
        &self,
        service: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<CatalogService>>, Error> {
        self.api()
            .read(&format!("/v1/catalog/service/{}", escape(service)), options)
            .await
    }

    /// Returns all nodes.
    ///
    /// # Errors
    /// As for every request.
    pub async fn catalog_nodes(
        &self,
        options: &ReadOptions,
    ) -> Result<Read<Vec<NodeShown>>, Error> {
        self.api().read("/v1/catalog/nodes", options).await
    }

    /// Returns a node with its services; none when it is unknown.
    ///
    /// # Errors
    /// As for every request.
    pub async fn catalog_node(
        &self,
        node: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<CatalogNode>>, Error> {
        self.api()
            .read(&format!("/v1/catalog/node/{}", escape(node)), options)
            .await
    }

    /// Returns the names of the known datacenters.
    ///
    /// # Errors
    /// As for every request.
    pub async fn catalog_datacenters(&self) -> Result<Vec<String>, Error> {
        self.api().get("/v1/catalog/datacenters").await
    }
}
