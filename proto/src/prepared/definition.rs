//! The definition of a prepared query.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::json::null_as_empty;

/// The maximum size of a definition, in bytes of JSON.
pub const DEFINITION_MAX: usize = 64 * 1024;

/// The token of a query; hidden in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct CapturedToken(pub String);

impl fmt::Debug for CapturedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "hidden" })
    }
}

/// A prepared query as clients write and read it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryDefinition {
    #[serde(rename = "ID")]
    /// A UUID in lower case.
    pub id: String,
    /// The name; for a template the prefix of the names that it matches.
    pub name: String,
    /// The session whose end deletes the query, if any.
    pub session: String,
    /// The token for its execution; by default the caller's.
    pub token: CapturedToken,
    /// Template settings.
    pub template: QueryTemplate,
    /// The requested service.
    pub service: QueryService,
    #[serde(rename = "DNS")]
    /// DNS settings.
    pub dns: QueryDns,
}

/// The template settings of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryTemplate {
    #[serde(rename = "Type")]
    /// Empty, or `name_prefix_match`.
    pub kind: String,
    /// A regular expression for the requested name, for `${match(N)}`.
    pub regexp: String,
    /// Whether to remove tags that become empty.
    pub remove_empty_tags: bool,
}

/// The service requested by a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryService {
    /// The service.
    pub service: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// Must be empty: sameness groups are not supported.
    pub sameness_group: String,
    /// The failover when no instance is healthy here.
    pub failover: QueryFailover,
    /// Whether instances in warning are excluded.
    pub only_passing: bool,
    #[serde(rename = "IgnoreCheckIDs", deserialize_with = "null_as_empty")]
    /// Ids of checks to ignore.
    pub ignore_check_ids: Vec<String>,
    /// Sorts by distance from this node, unless the caller names another.
    pub near: String,
    /// Tags that instances must have or, with a leading `!`, must not have.
    #[serde(deserialize_with = "null_as_empty")]
    pub tags: Vec<String>,
    /// Metadata that nodes must have.
    #[serde(deserialize_with = "null_as_empty")]
    pub node_meta: BTreeMap<String, String>,
    /// Metadata that instances must have.
    #[serde(deserialize_with = "null_as_empty")]
    pub service_meta: BTreeMap<String, String>,
    /// Whether to return the service's proxies and instances with native mutual TLS.
    pub connect: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// Must be empty: cluster peering is not supported.
    pub peer: String,
}

/// The failover of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryFailover {
    /// The number of nearest datacenters to try first.
    pub nearest_n: i64,
    /// Datacenters to try next, in order.
    #[serde(deserialize_with = "null_as_empty")]
    pub datacenters: Vec<String>,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Targets to try instead, in order.
    pub targets: Vec<QueryTarget>,
}

/// One failover target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryTarget {
    /// A peer.
    pub peer: String,
    /// A datacenter, instead of a peer.
    pub datacenter: String,
}

/// The DNS settings of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QueryDns {
    #[serde(rename = "TTL")]
    /// The TTL of DNS answers; by default that of the service.
    pub ttl: String,
}

/// An invalid definition; the text is returned to clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidQuery(pub String);
