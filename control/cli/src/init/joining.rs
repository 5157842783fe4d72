//! What a server and a client agent both need to join a running cluster.

use callboard_proto::api::catalog::CatalogNode;
use serde_json::json;

use super::addition::Addition;
use super::directory::{Directory, Node};
use super::tokens::Holder;
use crate::client::{Api, Target};
use crate::error::{Failure, Kind};
use crate::responses::KeyPool;

/// Fails if the address is taken, or if the node and the servers could not reach each other.
pub(super) fn check_address(cluster: &Directory, node: &Node) -> Result<(), Failure> {
    let address = node.address;
    if let Some(other) = cluster.nodes.iter().find(|other| other.address == address) {
        let failure = Failure::new(
            Kind::Conflict,
            format!("{address} is the address of {}", other.name),
        );
        return Err(failure.hint("each control node needs a host of its own"));
    }

    if let Some(local) = cluster
        .addresses
        .iter()
        .chain([&address])
        .find(|address| address.is_loopback())
    {
        let failure = Failure::usage(format!(
            "other hosts cannot reach the loopback address {local}"
        ));
        return Err(
            failure.hint("for several hosts, -server and -client need addresses in their network")
        );
    }

    if cluster
        .addresses
        .iter()
        .any(|server| server.is_ipv4() != address.is_ipv4())
    {
        return Err(Failure::usage(format!(
            "{address} has another IP version than the addresses of the servers"
        )));
    }
    Ok(())
}

/// The token of the agent would let it overwrite a node of that name that the directory does
/// not know.
pub(super) async fn check_catalog(api: &Api, node: &Node) -> Result<(), Failure> {
    let Node { name, address } = node;
    let known: Option<CatalogNode> = api
        .json("reading the catalog", Target::of("/v1/catalog/node/", name))
        .await?;
    match known
        .map(|known| known.node.address)
        .filter(|other| other.parse() != Ok(*address))
    {
        Some(other) => Err(Failure::new(
            Kind::Conflict,
            format!("the cluster has a node {name} at {other}"),
        )
        .hint("choose another name, or remove that node first")),
        None => Ok(()),
    }
}

/// Plans the token with which the node answers DNS queries, and returns its secret.
pub(super) fn dns_token(cluster: &Directory, node: &Node, addition: &mut Addition) -> String {
    let description = Holder::Dns.description(&node.name, &cluster.datacenter);
    let template = json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]});
    addition.token(description, template)
}

/// The key that most members encrypt with. The one in the directory is outdated after a rotation.
pub(crate) async fn gossip_key(api: &Api) -> Result<String, Failure> {
    let target = Target::new("/v1/operator/keyring").maybe("local-only", Some("true"));
    let pools: Vec<KeyPool> = api.json("reading the gossip key", target).await?;
    let key = pools
        .into_iter()
        .filter(|pool| !pool.wan)
        .flat_map(|pool| pool.primary_keys)
        .max_by_key(|(_, members)| *members)
        .map(|(key, _)| key);
    key.ok_or_else(|| Failure::new(Kind::Failed, "the cluster has no gossip key"))
}
