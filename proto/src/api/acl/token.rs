//! Tokens in requests and responses.

use serde::{Deserialize, Serialize};

use super::common::{Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use super::policy::{Policy, Role};
use crate::api::decode::Ignored;
use crate::duration::GoDuration;
use crate::index::Index;
use crate::json::null_as_empty;

/// Body of a request that creates or updates a token. Its `Debug` does not show the secret.
#[derive(Clone, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenRequest {
    #[serde(rename = "AccessorID")]
    /// The public id; chosen by the server if empty.
    pub accessor_id: String,
    #[serde(rename = "SecretID")]
    /// The secret; chosen by the server if empty.
    pub secret_id: String,
    /// A human-readable description.
    pub description: String,
    /// Policies, by id or name.
    #[serde(deserialize_with = "null_as_empty")]
    pub policies: Vec<Link>,
    /// Roles, by id or name.
    #[serde(deserialize_with = "null_as_empty")]
    pub roles: Vec<Link>,
    /// Rights of services.
    #[serde(deserialize_with = "null_as_empty")]
    pub service_identities: Vec<ServiceIdentity>,
    /// Rights of nodes.
    #[serde(deserialize_with = "null_as_empty")]
    pub node_identities: Vec<NodeIdentity>,
    /// Rights by template.
    #[serde(deserialize_with = "null_as_empty")]
    pub templated_policies: Vec<TemplatedPolicy>,
    /// Whether it is valid in this datacenter only.
    pub local: bool,
    #[serde(rename = "ExpirationTTL")]
    /// The time until it expires.
    pub expiration_ttl: Option<GoDuration>,
    /// The time of its expiry.
    pub expiration_time: Option<String>,
    /// Must be unchanged.
    pub auth_method: Option<String>,
    /// Set by the server; accepted and ignored.
    pub create_time: Ignored,
    /// Set by the server; accepted and ignored.
    pub create_index: Ignored,
    /// Set by the server; accepted and ignored.
    pub modify_index: Ignored,
    /// Set by the server; accepted and ignored.
    pub hash: Ignored,
    /// A field of an obsolete token format; accepted and ignored.
    pub legacy: Ignored,
    /// A field of an obsolete token format; accepted and ignored.
    pub rules: Ignored,
    #[serde(rename = "ID")]
    /// A field of an obsolete token format; accepted and ignored.
    pub id: Ignored,
    /// `default` or empty.
    pub namespace: Ignored,
    /// `default` or empty.
    pub partition: Ignored,
}

impl std::fmt::Debug for TokenRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenRequest")
            .field("accessor_id", &self.accessor_id)
            .finish_non_exhaustive()
    }
}

/// A token in a response. Its `Debug` does not show the secret.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Token {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    /// The secret, repeated in the response to a bootstrap.
    pub id: String,
    #[serde(rename = "AccessorID")]
    /// The public id.
    pub accessor_id: String,
    #[serde(rename = "SecretID")]
    /// The secret, or [`HIDDEN`](super::HIDDEN).
    pub secret_id: String,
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
    /// Roles.
    pub roles: Vec<Link>,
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
    /// Whether it is valid in this datacenter only.
    pub local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// The auth method of the login that created it.
    pub auth_method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The time of its expiry.
    pub expiration_time: Option<String>,
    /// The time of its creation.
    pub create_time: String,
    /// A digest of its content.
    pub hash: String,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Always false; present only in lists.
    pub legacy: Option<bool>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    /// The linked policies and roles, if requested.
    pub expanded: Option<Expanded>,
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token")
            .field("accessor_id", &self.accessor_id)
            .finish_non_exhaustive()
    }
}

/// The policies and roles that a token links to.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Expanded {
    /// Every policy, those of roles included.
    #[serde(deserialize_with = "null_as_empty")]
    pub expanded_policies: Vec<Policy>,
    /// Every role.
    #[serde(deserialize_with = "null_as_empty")]
    pub expanded_roles: Vec<Role>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    /// The default policy of this node.
    pub agent_default_policy: String,
    #[serde(rename = "AgentACLDownPolicy")]
    /// The policy when rules are unavailable, which does not happen here.
    pub agent_down_policy: String,
    #[serde(rename = "ResolvedByAgent")]
    /// The node that resolved the token.
    pub resolved_by_agent: String,
}

/// Body of `PUT /v1/acl/bootstrap`.
#[derive(Clone, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BootstrapRequest {
    /// The secret; chosen by the server if empty.
    pub bootstrap_secret: String,
}

/// Body of `PUT /v1/agent/token/…`.
#[derive(Clone, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentTokenRequest {
    /// The secret; empty removes it.
    pub token: String,
}
