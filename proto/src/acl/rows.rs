//! The registry's rows for access control: tokens, policies, roles, auth methods and binding rules.
//!
//! Rows contain only the SHA-256 hash of a secret. References are ids; names are looked up for
//! display. Times are relative to 1970.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::index::Index;
use crate::text::Text;

/// The accessor of the anonymous token, which applies to requests without a token.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
/// The secret of that token, which is public.
pub const ANONYMOUS_SECRET: &str = "anonymous";
/// The id of the policy that grants everything.
pub const MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// The name of that policy.
pub const MANAGEMENT_NAME: &str = "global-management";
/// The id of the policy that grants reading everything.
pub const READ_ONLY: &str = "00000000-0000-0000-0000-000000000002";
/// The name of that policy.
pub const READ_ONLY_NAME: &str = "builtin/global-read-only";

/// Returns whether a policy is built in and cannot be changed.
#[must_use]
pub fn is_builtin(id: &str) -> bool {
    id == MANAGEMENT || id == READ_ONLY
}

/// The SHA-256 of a secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SecretHash(pub [u8; 32]);

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(<hidden>)")
    }
}

/// The rights of a service: to register itself and its proxy, and to discover others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceIdentityRow {
    /// The service.
    pub service: Text,
    /// The datacenters where it applies; all if empty.
    pub datacenters: Vec<Text>,
}

/// The rights of a node: to register itself, and to discover services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentityRow {
    /// The node.
    pub node: Text,
    /// The datacenter where it applies.
    pub datacenter: Text,
}

/// The rights of a policy template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatedRow {
    /// The name of the template.
    pub template: Text,
    /// The value of its name variable; empty if it has none.
    pub name: Text,
    /// The datacenters where it applies; all if empty.
    pub datacenters: Vec<Text>,
}

/// The sources of rights, shared by tokens and roles.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources {
    /// Policies, by id.
    pub policies: Vec<Text>,
    /// Services.
    pub services: Vec<ServiceIdentityRow>,
    /// Nodes.
    pub nodes: Vec<NodeIdentityRow>,
    /// Templates.
    pub templated: Vec<TemplatedRow>,
}

/// A stored token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// The public id, a UUID.
    pub accessor: Text,
    /// The hash of its secret.
    pub secret: SecretHash,
    /// A human-readable description.
    pub description: Text,
    /// The sources of its rights, in addition to its roles.
    pub sources: Sources,
    /// Roles, by id.
    pub roles: Vec<Text>,
    /// Whether it is valid in this datacenter only.
    pub local: bool,
    /// The auth method of the login that created it; otherwise empty.
    pub auth_method: Text,
    /// When it expires.
    pub expires: Option<Duration>,
    /// When it was created.
    pub created_at: Duration,
    /// A digest of its content, in base64.
    pub hash: Text,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// A stored policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRow {
    /// A UUID.
    pub id: Text,
    /// Unique without regard to case.
    pub name: Text,
    /// A human-readable description.
    pub description: Text,
    /// The rules as they were written, HCL or JSON.
    pub rules: Text,
    /// The datacenters where it applies; all if empty.
    pub datacenters: Vec<Text>,
    /// A digest of its content, in base64.
    pub hash: Text,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// A stored role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleRow {
    /// A UUID.
    pub id: Text,
    /// Unique without regard to case.
    pub name: Text,
    /// A human-readable description.
    pub description: Text,
    /// The sources of its rights.
    pub sources: Sources,
    /// A digest of its content, in base64.
    pub hash: Text,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// A stored auth method, which exchanges an external identity for a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethodRow {
    /// Unique without regard to case.
    pub name: Text,
    /// `jwt`, `kubernetes`, …
    pub kind: Text,
    /// A human-readable name.
    pub display_name: Text,
    /// A human-readable description.
    pub description: Text,
    /// The maximum lifetime of a login; zero for no limit.
    pub token_ttl_max: Duration,
    /// `local`, `global` or empty.
    pub locality: Text,
    /// The settings of the kind, as JSON.
    pub config: Text,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}

/// A stored binding rule: the rights that a login receives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRuleRow {
    /// A UUID.
    pub id: Text,
    /// A human-readable description.
    pub description: Text,
    /// The auth method that it applies to.
    pub auth_method: Text,
    /// A filter on the claims of the login; empty for every login.
    pub selector: Text,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: Text,
    /// The name of the bound object; `${value.x}` is replaced by a claim.
    pub bind_name: Text,
    /// The value of a template's name variable, with the same replacement.
    pub bind_variable: Text,
    /// The index of its creation.
    pub created: Index,
    /// The index of its last change.
    pub modified: Index,
}
