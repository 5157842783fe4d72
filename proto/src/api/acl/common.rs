//! Types shared by tokens, policies and roles: links, identities, templates.

use serde::{Deserialize, Serialize};

use crate::api::decode::Ignored;
use crate::json::null_as_empty;

/// Replaces a secret that the caller may not see.
pub const HIDDEN: &str = "<hidden>";

/// A link to a policy or a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Link {
    #[serde(rename = "ID")]
    /// Its id; in requests, may be left out for a name.
    pub id: String,
    /// Its name.
    pub name: String,
}

/// Rights of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceIdentity {
    /// The service.
    pub service_name: String,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// The datacenters where they apply; all if empty.
    pub datacenters: Vec<String>,
}

/// Rights of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeIdentity {
    /// The node.
    pub node_name: String,
    /// The datacenter where they apply.
    pub datacenter: String,
}

/// The values of a template's variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TemplateVariables {
    #[serde(skip_serializing_if = "String::is_empty")]
    /// The value of the name variable.
    pub name: String,
}

/// The rights of a policy template.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplatedPolicy {
    /// The template.
    pub template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The values of its variables.
    pub template_variables: Option<TemplateVariables>,
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// The datacenters where they apply; all if empty.
    pub datacenters: Vec<String>,
    #[serde(skip_serializing)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    /// The template's id, which only some servers return.
    pub template_id: Ignored,
}

/// The sources of the rights of a token or a role, as requests and responses list them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PolicySources {
    /// Policies.
    pub policies: Vec<Link>,
    /// Services.
    pub services: Vec<ServiceIdentity>,
    /// Nodes.
    pub nodes: Vec<NodeIdentity>,
    /// Templates.
    pub templated: Vec<TemplatedPolicy>,
}

/// A permission query of `POST /v1/internal/acl/authorize`, with its result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Authorization {
    /// The kind of resource.
    pub resource: String,
    /// The name of the resource.
    pub segment: String,
    /// `read`, `list` or `write`.
    pub access: String,
    /// Whether the access is allowed.
    pub allow: bool,
}

/// A template in a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TemplateShown {
    /// Its name.
    pub template_name: String,
    /// The JSON schema of its variables.
    pub schema: String,
    /// Its rules.
    pub template: String,
    /// Its purpose.
    pub description: String,
}
