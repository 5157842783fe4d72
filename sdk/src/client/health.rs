//! Instances with their checks: `/v1/health/…`, each request sent once.

use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::query::{ReadOptions, escape};

use super::handle::Client;
use crate::error::Error;
use crate::registry::Read;

/// Instances and their checks, each request sent once. For a live copy, use [`Client::watch`]
/// instead. [`Client::health`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct HealthApi<'a> {
    pub(super) client: &'a Client,
}

impl HealthApi<'_> {
    /// Returns the instances of a service with their checks; only the passing ones if requested.
    ///
    /// # Errors
    /// As for every request: server unreachable, request refused, or a response that cannot be
    /// decoded.
    pub async fn service(
        self,
        service: &str,
        passing: bool,
        options: &ReadOptions,
    ) -> Result<Read<Vec<ServiceEntry>>, Error> {
        let passing = if passing { "?passing" } else { "" };
        self.client
            .api()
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
    pub async fn node(
        self,
        node: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.client
            .api()
            .read(&format!("/v1/health/node/{}", escape(node)), options)
            .await
    }

    /// Returns the checks of a service.
    ///
    /// # Errors
    /// As for every request.
    pub async fn checks(
        self,
        service: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.client
            .api()
            .read(&format!("/v1/health/checks/{}", escape(service)), options)
            .await
    }

    /// Returns the checks in a state: `passing`, `warning`, `critical` or `any`.
    ///
    /// # Errors
    /// As for every request.
    pub async fn state(
        self,
        state: &str,
        options: &ReadOptions,
    ) -> Result<Read<Vec<HealthCheck>>, Error> {
        self.client
            .api()
            .read(&format!("/v1/health/state/{}", escape(state)), options)
            .await
    }
}
