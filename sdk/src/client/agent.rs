//! The agent: `/v1/agent/…`, each request sent once.
//!
//! Each request names this process's node, if the client has one. To keep a registration correct
//! use [`Client::register`].

use std::collections::BTreeMap;

use bytes::Bytes;
use callboard_proto::CheckStatus;
use callboard_proto::api::agent::{AgentService, ServiceRequest};
use callboard_proto::api::check::{CheckRequest, CheckUpdate};
use callboard_proto::api::health::HealthCheck;
use callboard_proto::api::query::escape;
use callboard_proto::definition::Figures;
use serde_json::Value;

use super::handle::Client;
use crate::error::Error;

/// The services and checks of this node, each request sent once. To keep a registration correct,
/// use [`Client::register`] instead. [`Client::agent`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct AgentApi<'a> {
    pub(super) client: &'a Client,
}

impl AgentApi<'_> {
    /// Returns the agent's configuration and member entry.
    ///
    /// # Errors
    /// As for every request: server unreachable, request refused, or a response that cannot be
    /// decoded.
    pub async fn info(self) -> Result<Value, Error> {
        self.client.api().get("/v1/agent/self").await
    }

    /// Returns the members that the agent knows.
    ///
    /// # Errors
    /// As for every request.
    pub async fn members(self) -> Result<Vec<Value>, Error> {
        self.client.api().get("/v1/agent/members").await
    }

    /// Returns the services registered on the node, by ID.
    ///
    /// # Errors
    /// As for every request.
    pub async fn services(self) -> Result<BTreeMap<String, AgentService>, Error> {
        let api = self.client.api();
        api.get(&api.agent_target("/v1/agent/services")).await
    }

    /// Returns the checks registered on the node, by ID.
    ///
    /// # Errors
    /// As for every request.
    pub async fn checks(self) -> Result<BTreeMap<String, HealthCheck>, Error> {
        let api = self.client.api();
        api.get(&api.agent_target("/v1/agent/checks")).await
    }

    /// Registers a service on the node.
    ///
    /// # Errors
    /// [`Error::Status`] with 400 names the invalid field.
    pub async fn register_service(self, service: &ServiceRequest) -> Result<(), Error> {
        let api = self.client.api();
        api.put_json(&api.agent_target("/v1/agent/service/register"), service)
            .await
    }

    /// Deregisters a service from the node by its ID.
    ///
    /// # Errors
    /// [`Error::Status`] with 404 when it is unknown.
    pub async fn deregister_service(self, id: &str) -> Result<(), Error> {
        let api = self.client.api();
        api.put(
            &api.agent_target(&format!("/v1/agent/service/deregister/{}", escape(id))),
            Bytes::new(),
        )
        .await
    }

    /// Enables or disables maintenance mode for a service of the node.
    ///
    /// # Errors
    /// [`Error::Status`] with 404 when the service is unknown.
    pub async fn service_maintenance(self, id: &str, on: bool, reason: &str) -> Result<(), Error> {
        let api = self.client.api();
        let path = format!(
            "/v1/agent/service/maintenance/{}?enable={on}&reason={}",
            escape(id),
            escape(reason)
        );
        api.put(&api.agent_target(&path), Bytes::new()).await
    }

    /// Enables or disables maintenance mode for the node.
    ///
    /// # Errors
    /// As for every request.
    pub async fn node_maintenance(self, on: bool, reason: &str) -> Result<(), Error> {
        let api = self.client.api();
        let path = format!(
            "/v1/agent/maintenance?enable={on}&reason={}",
            escape(reason)
        );
        api.put(&api.agent_target(&path), Bytes::new()).await
    }

    /// Registers a check on the node.
    ///
    /// # Errors
    /// [`Error::Status`] with 400 names the invalid field; 404 means that the check's service is
    /// unknown.
    pub async fn register_check(self, check: &CheckRequest) -> Result<(), Error> {
        let api = self.client.api();
        api.put_json(&api.agent_target("/v1/agent/check/register"), check)
            .await
    }

    /// Deregisters a check from the node.
    ///
    /// # Errors
    /// [`Error::Status`] with 404 when it is unknown.
    pub async fn deregister_check(self, id: &str) -> Result<(), Error> {
        let api = self.client.api();
        api.put(
            &api.agent_target(&format!("/v1/agent/check/deregister/{}", escape(id))),
            Bytes::new(),
        )
        .await
    }

    /// Updates a TTL check, which counts as a heartbeat.
    ///
    /// # Errors
    /// [`Error::Status`] with 404 when the check is unknown, 500 when it has no TTL.
    pub async fn update_check(
        self,
        id: &str,
        status: CheckStatus,
        output: &str,
        figures: Option<Figures>,
    ) -> Result<(), Error> {
        let api = self.client.api();
        let update = CheckUpdate {
            status: status.as_str().to_owned(),
            output: output.to_owned(),
            figures,
        };
        api.put_json(
            &api.agent_target(&format!("/v1/agent/check/update/{}", escape(id))),
            &update,
        )
        .await
    }
}
