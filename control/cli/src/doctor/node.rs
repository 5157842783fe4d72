//! The contacted node: its token, its services and its resources, as far as its API shows them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::dns::{DnsServer, DnsSettings, Reply};
use crate::client::{Api, ClientFlags, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};
use crate::responses::{InstanceOfNode, or_default};

/// The parts of `/v1/agent/self` that are examined.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AgentSelf {
    config: AgentConfig,
    #[serde(deserialize_with = "or_default")]
    debug_config: DnsSettings,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    node_name: Option<String>,
}

/// The parts of `/v1/acl/token/self` that are examined.
#[derive(Debug, Deserialize)]
pub(super) struct OwnToken {
    #[serde(rename = "AccessorID", default)]
    pub(super) accessor: String,
    #[serde(rename = "ExpirationTime")]
    pub(super) expiration_time: Option<String>,
}

/// The ids of a node's instances in the catalog.
#[derive(Debug, Deserialize)]
pub(super) struct CatalogNode {
    #[serde(rename = "Services", default, deserialize_with = "or_default")]
    pub(super) instances: BTreeMap<String, IgnoredAny>,
}

/// The parts of `/v1/agent/host` that are examined. A part that the node could not read is empty.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Host {
    #[serde(deserialize_with = "or_default")]
    pub(super) disk: Disk,
    #[serde(deserialize_with = "or_default")]
    pub(super) memory: Memory,
}

/// The sizes are in bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Disk {
    pub(super) path: Option<String>,
    pub(super) total: u64,
    pub(super) free: u64,
}

/// The sizes are in bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    pub(super) total: u64,
    pub(super) available: u64,
}

/// The facts about the contacted node.
#[derive(Debug)]
pub(super) struct NodeFacts {
    /// Its settings and statistics.
    pub(super) own: ReadResult<AgentSelf>,
    /// The flag or variable that sets the token; `None` without a token.
    pub(super) token_source: Option<String>,
    /// The token.
    pub(super) token: ReadResult<OwnToken>,
    /// The services that were registered with its agent, by id.
    pub(super) registered: ReadResult<BTreeMap<String, InstanceOfNode>>,
    /// The node with its services in the registry, which is `null` if the registry lacks it.
    pub(super) catalogued: Option<ReadResult<Option<CatalogNode>>>,
    /// Memory and disk of its host.
    pub(super) host: ReadResult<Host>,
    /// Its metrics as Prometheus text.
    pub(super) metrics: Option<String>,
    /// The DNS response for the node's own service; none if it has no DNS server, or its port is
    /// unknown.
    pub(super) dns: Option<(DnsServer, Result<Reply, String>)>,
}

/// Reads the facts about the contacted node: its configuration, the token, its services, its host
/// and its metrics. If `host` names the node's host, its DNS server is tried too.
///
/// # Errors
/// If the node cannot be reached any more.
pub(super) async fn examine(
    flags: &ClientFlags,
    api: &Api,
    host: Option<&str>,
) -> Result<NodeFacts, Failure> {
    let (own, token, registered, host_info) = tokio::try_join!(
        api.look::<AgentSelf>(Target::new("/v1/agent/self")),
        api.look(Target::new("/v1/acl/token/self")),
        api.look(Target::new("/v1/agent/services")),
        api.look(Target::new("/v1/agent/host")),
    )?;

    // The registry is asked by the node's name, which only a readable `/v1/agent/self` gives.
    let name = own.value().and_then(|own| own.config.node_name.clone());
    let catalogued = match &name {
        Some(name) => Some(api.look(Target::of("/v1/catalog/node/", name)).await?),
        None => None,
    };
    let metrics = api
        .get("reading the metrics", Target::new("/metrics"))
        .await;

    let mut facts = NodeFacts {
        own,
        token_source: flags.token_source(),
        token,
        registered,
        catalogued,
        host: host_info,
        // Missing metrics are not a problem of the node.
        metrics: metrics
            .ok()
            .map(|answer| String::from_utf8_lossy(&answer.body).into_owned()),
        dns: None,
    };

    if let Some(server) = host
        .zip(facts.own.value())
        .and_then(|(host, own)| DnsServer::of(host, &own.debug_config))
    {
        let reply = server.look_up(api, "consul").await?;
        facts.dns = Some((server, reply));
    }
    Ok(facts)
}
