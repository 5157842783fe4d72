//! The parts of a node that the RPC server calls. They are built from the cluster, so the server
//! starts after them.

use std::sync::Arc;

use callboard_registry::{Command, KvCondition};

use crate::rpc::access_control::{AccessControl, Agent, NameLookup, NotPermitted, StreamHandler};
use crate::rpc::certificate_issuer::CertificateIssuer;
use crate::rpc::leader_memory::{CheckTimers, LeaderMemory, SessionTimers};
use crate::rpc::{LeaderRequest, RequestError};

/// The reason for refusing a request without a handler.
pub(super) const NOT_SERVED: &str = "this node does not serve client agents";

/// Handlers for the requests that the cluster cannot execute by itself. A request whose handler is
/// `None` is refused.
#[derive(Default)]
pub struct RpcHandlers {
    /// Renews sessions.
    pub sessions: Option<Arc<dyn SessionTimers>>,
    /// Renews TTL checks.
    pub checks: Option<Arc<dyn CheckTimers>>,
    /// Authorizes the writes of client agents, and handles their HTTP requests.
    pub access_control: Option<Arc<dyn AccessControl>>,
    /// Handles the DNS lookups of client agents.
    pub name_lookup: Option<NameLookup>,
    /// Handles the xDS streams of client agents.
    pub streams: Option<StreamHandler>,
    /// Issues certificates to client agents.
    pub issuer: Option<Arc<dyn CertificateIssuer>>,
}

impl RpcHandlers {
    pub(super) fn memory(&self) -> LeaderMemory<'_> {
        LeaderMemory {
            sessions: self.sessions.as_deref(),
            checks: self.checks.as_deref(),
        }
    }

    /// Checks the permissions of a client agent for a request.
    pub(super) fn permit_request(
        &self,
        agent: &Agent,
        request: &LeaderRequest,
    ) -> Result<(), RequestError> {
        match request {
            LeaderRequest::Acquire {
                key,
                value,
                flags,
                author,
                ..
            } => {
                // A lock needs the same permission as a write of its key.
                let key = key.clone();
                let value = value.clone();
                let condition = KvCondition::Always;
                self.permit(
                    agent,
                    &[Command::KvSet {
                        key,
                        value,
                        flags: *flags,
                        condition,
                    }
                    .by(author.clone())],
                )
            }
            LeaderRequest::Transact { ops, .. } => self.permit(agent, &[Command::Txn(ops.clone())]),
            _ => Ok(()),
        }
    }

    /// Checks the permissions of a client agent for writes.
    pub(super) fn permit(&self, agent: &Agent, commands: &[Command]) -> Result<(), RequestError> {
        let access = self
            .access_control
            .as_ref()
            .ok_or_else(|| RequestError::Failed(NOT_SERVED.to_owned()))?;
        access
            .permit(agent, commands)
            .map_err(|refused| match refused {
                NotPermitted::Denied(reason) => RequestError::Denied(reason),
                NotPermitted::Other(reason) => RequestError::Failed(reason),
            })
    }
}
