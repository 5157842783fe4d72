//! Gathers the facts that `doctor` judges, in the order of the path.

use super::node::{self, NodeFacts};
use super::server::{self, ServerFacts};
use super::service::{self, ServiceFacts};
use crate::client::ClientFlags;
use crate::error::Failure;
use crate::status;
use callboard::internal::ClientExt as _;

/// The gathered facts. Each part is examined only if the one before it allows it.
#[derive(Debug)]
pub(super) struct Facts {
    /// The flag or variable that sets the agent's address.
    pub(super) address_source: String,
    pub(super) servers: Vec<ServerFacts>,
    /// Why no request can be sent, if the settings are invalid.
    pub(super) settings: Result<(), Failure>,
    /// The contacted node.
    pub(super) node: Option<NodeFacts>,
    /// The cluster, as the contacted node sees it.
    pub(super) cluster: Option<callboard_diagnosis::problems::Report>,
    /// The named service.
    pub(super) service: Option<ServiceFacts>,
}

/// Gathers the facts that `doctor` judges: the client's settings, each configured address, the
/// first node that responds, its cluster, and the `service` if one is named. It stops at the first
/// step that leaves nothing more to examine.
///
/// # Errors
/// If the node stops during the examination.
pub(super) async fn gather(flags: &ClientFlags, service: Option<&str>) -> Result<Facts, Failure> {
    let mut facts = Facts {
        address_source: flags.address_source(),
        servers: Vec::new(),
        settings: Ok(()),
        node: None,
        cluster: None,
        service: None,
    };
    // Invalid settings and silent addresses are findings, not errors of the command.
    let api = match flags.api() {
        Ok(api) => api,
        Err(failure) => {
            facts.settings = Err(failure);
            return Ok(facts);
        }
    };

    for address in api.client.servers() {
        facts.servers.push(server::examine(flags, address).await);
    }
    let Some(responding) = facts
        .servers
        .iter()
        .find(|server| matches!(server.answer, Some(Ok(_))))
    else {
        return Ok(facts);
    };

    // The rest is examined at the first address that responds.
    let address = responding.address.clone();
    let flags = flags.at(&address);
    let api = flags.api()?;
    // The DNS server listens beside the API.
    let host = address
        .authority()
        .rsplit_once(':')
        .map(|(host, _)| host)
        .filter(|_| !address.is_unix());
    let node = node::examine(&flags, &api, host).await?;
    facts.cluster = Some(status::examine(&flags).await?);
    if let Some(service) = service {
        let dns = node.dns.as_ref().map(|(server, _)| server);
        facts.service = Some(service::examine(&api, service, dns).await?);
    }
    facts.node = Some(node);
    Ok(facts)
}
