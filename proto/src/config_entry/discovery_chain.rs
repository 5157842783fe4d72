//! `/v1/discovery-chain/`: the result of all config entries for a service name, as a graph of
//! routers, splitters and resolvers that ends in targets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config_entry::{FailoverPolicy, LoadBalancer, Route, Split, Subset};
use crate::duration::GoDuration;
use crate::json::null_as_empty;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Overrides of the entries, requested by a caller.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ChainRequest {
    /// The protocol of the whole chain.
    pub override_protocol: String,
    /// The connect timeout.
    pub override_connect_timeout: GoDuration,
    /// The gateway mode for traffic to other datacenters.
    pub override_mesh_gateway: MeshGateway,
}

/// The gateway mode for traffic to other datacenters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshGateway {
    #[serde(skip_serializing_if = "is_default")]
    /// `none`, `local`, `remote` or empty.
    pub mode: String,
}

/// The response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ChainAnswer {
    /// The graph.
    pub chain: Chain,
}

/// A compiled chain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Chain {
    /// The service that is called.
    pub service_name: String,
    /// Always `default`.
    pub namespace: String,
    /// Always `default`.
    pub partition: String,
    /// The datacenter that it is compiled for.
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    /// A hash of the overrides; empty without any.
    pub customization_hash: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether no entry applies, so that the name resolves directly to the service's instances.
    pub default: bool,
    /// The protocol of the whole chain.
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// The metadata from the service's defaults entry.
    pub service_meta: BTreeMap<String, String>,
    /// The key of the first node.
    pub start_node: String,
    /// The nodes, by type and name.
    #[serde(deserialize_with = "null_as_empty")]
    pub nodes: BTreeMap<String, Node>,
    /// The targets, by id.
    #[serde(deserialize_with = "null_as_empty")]
    pub targets: BTreeMap<String, Target>,
}

/// The types of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum NodeType {
    /// Selects by properties of the request.
    Router,
    /// Splits calls by weight.
    Splitter,
    /// Selects a target.
    Resolver,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    /// Its type.
    #[serde(rename = "Type")]
    pub kind: NodeType,
    /// Its name within its type.
    pub name: String,
    #[serde(
        default,
        skip_serializing_if = "is_default",
        deserialize_with = "null_as_empty"
    )]
    /// The routes of a router, in order.
    pub routes: Vec<RouteNode>,
    #[serde(
        default,
        skip_serializing_if = "is_default",
        deserialize_with = "null_as_empty"
    )]
    /// The splits of a splitter.
    pub splits: Vec<SplitNode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// The result of a resolver.
    pub resolver: Option<ResolverNode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// The load balancing settings.
    #[cfg_attr(
        feature = "schema",
        schemars(with = "Option<serde_json::Map<String, Value>>")
    )]
    pub load_balancer: Option<LoadBalancer>,
}

/// One route of a router.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct RouteNode {
    /// The route as written.
    #[cfg_attr(feature = "schema", schemars(with = "serde_json::Map<String, Value>"))]
    pub definition: Route,
    /// The key of the next node.
    pub next_node: String,
}

/// One split of a splitter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct SplitNode {
    /// The split as written.
    #[cfg_attr(feature = "schema", schemars(with = "serde_json::Map<String, Value>"))]
    pub definition: Split,
    /// The percentage of calls, combined over all splitters on the path.
    pub weight: f64,
    /// The key of the next node.
    pub next_node: String,
}

/// The end of a chain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ResolverNode {
    #[serde(default, skip_serializing_if = "is_default")]
    /// Whether no entry applies to the service.
    pub default: bool,
    /// The connect timeout.
    pub connect_timeout: GoDuration,
    #[serde(default, skip_serializing_if = "is_default")]
    /// The timeout of a whole request.
    pub request_timeout: GoDuration,
    /// The id of the target.
    pub target: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// The failover, used when the target has no healthy instance.
    pub failover: Option<FailoverNode>,
}

/// Failover targets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct FailoverNode {
    /// The ids of targets, in order.
    #[serde(deserialize_with = "null_as_empty")]
    pub targets: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The policy that determines the order.
    #[cfg_attr(
        feature = "schema",
        schemars(with = "Option<serde_json::Map<String, Value>>")
    )]
    pub policy: Option<FailoverPolicy>,
}

/// A target of a chain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Target {
    #[serde(rename = "ID")]
    /// Its id.
    pub id: String,
    /// Its service.
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The subset of the service.
    pub service_subset: String,
    /// Always `default`.
    pub namespace: String,
    /// Always `default`.
    pub partition: String,
    /// Its datacenter.
    pub datacenter: String,
    /// The gateway mode, if it is in another datacenter.
    pub mesh_gateway: Value,
    /// The subset of instances.
    #[cfg_attr(feature = "schema", schemars(with = "serde_json::Map<String, Value>"))]
    pub subset: Subset,
    /// The connect timeout.
    pub connect_timeout: GoDuration,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether it is outside the mesh.
    pub external: bool,
    #[serde(rename = "SNI")]
    /// The TLS server name.
    pub sni: String,
    /// The name used in metrics.
    pub name: String,
}
