//! The contacted node: its token, its services and its resources, as far as its API shows them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::dns::{DnsServer, Reply};
use crate::client::{Api, ClientFlags, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};

/// The facts about the contacted node.
#[derive(Debug)]
pub(super) struct NodeFacts {
    /// Its settings and statistics.
    pub(super) own: ReadResult<Value>,
    /// The flag or variable that sets the token; `None` without a token.
    pub(super) token_source: Option<String>,
    /// The token.
    pub(super) token: ReadResult<Value>,
    /// The services that were registered with its agent, by id.
    pub(super) registered: ReadResult<BTreeMap<String, Value>>,
    /// The node with its services in the registry.
    pub(super) catalogued: Option<ReadResult<Value>>,
    /// Memory and disk of its host.
    pub(super) host: ReadResult<Value>,
    /// Its metrics as Prometheus text.
    pub(super) metrics: Option<String>,
    /// The DNS response for the node's own service; none if it has no DNS server, or its port is
    /// unknown.
    pub(super) dns: Option<(DnsServer, Result<Reply, String>)>,
}

/// Reads the facts.
///
/// # Errors
/// If the node cannot be reached any more.
pub(super) async fn examine(
    flags: &ClientFlags,
    api: &Api,
    host: Option<&str>,
) -> Result<NodeFacts, Failure> {
    let (own, token, registered, host_info) = tokio::try_join!(
        api.look::<Value>(Target::new("/v1/agent/self")),
        api.look(Target::new("/v1/acl/token/self")),
        api.look(Target::new("/v1/agent/services")),
        api.look(Target::new("/v1/agent/host")),
    )?;
    let name = own
        .value()
        .and_then(|own| own["Config"]["NodeName"].as_str())
        .map(str::to_owned);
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
        .and_then(|(host, own)| DnsServer::of(host, &own["DebugConfig"]))
    {
        let reply = server.look_up(api, "consul").await?;
        facts.dns = Some((server, reply));
    }
    Ok(facts)
}
