//! The catalog: `/v1/catalog/…`, each request sent once.
//!
//! With an index in the options, a request becomes a blocking query. [`Client::watch`] repeats such
//! queries for the lifetime of a program.

use std::collections::BTreeMap;

use callboard_proto::api::catalog::{CatalogNode, CatalogService, NodeShown};
use callboard_proto::api::query::{ReadOptions, escape};

use super::handle::Client;
use crate::error::Error;
use crate::registry::Read;

/// Services, nodes and datacenters, regardless of their health. [`Client::catalog`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct CatalogApi<'a> {
    pub(super) client: &'a Client,
}

impl CatalogApi<'_> {
    /// Returns the names of all services with their tags.
    ///
    /// # Errors
    /// As for every request.
    pub async fn services(
        self,
        options: &ReadOptions,
    ) -> Result<Read<BTreeMap<String, Vec<String>>>, Error> {
        // Go writes null for an empty list of tags.
        let read: Read<BTreeMap<String, Option<Vec<String>>>> = self
            .client
            .api()
            .read("/v1/catalog/services", options)
            .await?;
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
    pub async fn service(
        self,
        service: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<CatalogService>>, Error> {
        self.client
            .api()
            .read(&format!("/v1/catalog/service/{}", escape(service)), options)
            .await
    }

    /// Returns all nodes.
    ///
    /// # Errors
    /// As for every request.
    pub async fn nodes(self, options: &ReadOptions) -> Result<Read<Vec<NodeShown>>, Error> {
        self.client.api().read("/v1/catalog/nodes", options).await
    }

    /// Returns a node with its services; none when it is unknown.
    ///
    /// # Errors
    /// As for every request.
    pub async fn node(
        self,
        node: &str,
        options: &ReadOptions,
    ) -> Result<Read<Option<CatalogNode>>, Error> {
        self.client
            .api()
            .read(&format!("/v1/catalog/node/{}", escape(node)), options)
            .await
    }

    /// Returns the names of the known datacenters.
    ///
    /// # Errors
    /// As for every request.
    pub async fn datacenters(self) -> Result<Vec<String>, Error> {
        self.client.api().get("/v1/catalog/datacenters").await
    }
}
