//! Auth methods, their binding rules, and logins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::api::decode::Ignored;
use crate::duration::GoDuration;
use crate::index::Index;
use crate::json::null_as_empty;

/// An auth method in requests and responses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthMethod {
    /// The name, which is unique.
    pub name: String,
    #[serde(rename = "Type")]
    /// `jwt`, `kubernetes`, …
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// A human-readable name.
    pub display_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// A human-readable description.
    pub description: String,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    /// The maximum lifetime of a login.
    pub token_ttl_max: Option<GoDuration>,
    #[serde(skip_serializing_if = "String::is_empty")]
    /// `local`, `global` or empty.
    pub token_locality: String,
    /// The settings of the kind; lists leave them out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Map<String, Value>>,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

/// The values of a template's variables in a binding rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BindVars {
    /// The value of the name variable.
    pub name: String,
}

/// A binding rule in requests and responses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRule {
    #[serde(rename = "ID")]
    /// Its id; chosen by the server for a new one.
    pub id: String,
    /// A human-readable description.
    pub description: String,
    /// The auth method that it applies to.
    pub auth_method: String,
    /// A filter over claims; empty for every login.
    pub selector: String,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: String,
    /// The name of the bound object.
    pub bind_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The values of a template's variables.
    pub bind_vars: Option<BindVars>,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

/// Body of `POST /v1/acl/login`.
#[derive(Clone, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct LoginRequest {
    /// The auth method.
    pub auth_method: String,
    /// The credential that proves the identity.
    pub bearer_token: String,
    /// Metadata of the login.
    #[serde(deserialize_with = "null_as_empty")]
    pub meta: BTreeMap<String, String>,
    /// `default` or empty.
    pub namespace: Ignored,
    /// `default` or empty.
    pub partition: Ignored,
}
