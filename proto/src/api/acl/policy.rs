//! Policies and roles in requests and responses.

use serde::{Deserialize, Serialize};

use super::common::{Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use crate::api::decode::Ignored;
use crate::index::Index;
use crate::json::null_as_empty;

/// Body of a request that creates or updates a policy.
#[derive(Debug, Clone, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyRequest {
    #[serde(rename = "ID")]
    /// Its id; chosen by the server for a new one.
    pub id: String,
    /// The name, which is unique.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    /// HCL or JSON.
    pub rules: String,
    /// The datacenters where it applies; all if empty.
    #[serde(deserialize_with = "null_as_empty")]
    pub datacenters: Vec<String>,
    /// Set by the server; accepted and ignored.
    pub create_index: Ignored,
    /// Set by the server; accepted and ignored.
    pub modify_index: Ignored,
    /// Set by the server; accepted and ignored.
    pub hash: Ignored,
    /// `default` or empty.
    pub namespace: Ignored,
    /// `default` or empty.
    pub partition: Ignored,
}

/// A policy in a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Policy {
    #[serde(rename = "ID")]
    /// Its id.
    pub id: String,
    /// The name, which is unique.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The rules as written; absent in lists.
    pub rules: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The datacenters where it applies; null in lists means all.
    pub datacenters: Option<Option<Vec<String>>>,
    /// A digest of its content.
    pub hash: String,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

/// Body of a request that creates or updates a role.
#[derive(Debug, Clone, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RoleRequest {
    #[serde(rename = "ID")]
    /// Its id; chosen by the server for a new one.
    pub id: String,
    /// The name, which is unique.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    /// Policies, by id or name.
    #[serde(deserialize_with = "null_as_empty")]
    pub policies: Vec<Link>,
    /// Rights of services.
    #[serde(deserialize_with = "null_as_empty")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Rights of nodes.
    #[serde(deserialize_with = "null_as_empty")]
    pub node_identities: Vec<NodeIdentity>,
    /// Rights by template.
    #[serde(deserialize_with = "null_as_empty")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Set by the server; accepted and ignored.
    pub create_index: Ignored,
    /// Set by the server; accepted and ignored.
    pub modify_index: Ignored,
    /// Set by the server; accepted and ignored.
    pub hash: Ignored,
    /// `default` or empty.
    pub namespace: Ignored,
    /// `default` or empty.
    pub partition: Ignored,
}

/// A role in a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Role {
    #[serde(rename = "ID")]
    /// Its id.
    pub id: String,
    /// The name, which is unique.
    pub name: String,
    /// A human-readable description.
    pub description: String,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Policies.
    pub policies: Vec<Link>,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Rights of services.
    pub service_identities: Vec<ServiceIdentity>,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Rights of nodes.
    pub node_identities: Vec<NodeIdentity>,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Rights by template.
    pub templated_policies: Vec<TemplatedPolicy>,
    /// A digest of its content.
    pub hash: String,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}
