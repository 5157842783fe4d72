//! `/v1/connect/intentions…`: single intentions in requests and responses.

use serde::{Deserialize, Serialize};

use crate::api::decode::Ignored;
use crate::config_entry::{Action, Permission, SourceIntention};
use crate::index::Index;
use crate::intention::Intention;
use crate::json::null_as_empty;
use crate::text::{Meta, Text, non_empty_or};

/// An intention in a response. Fields that exist only for intentions created by id are omitted
/// otherwise.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct IntentionShown {
    #[serde(rename = "ID", skip_serializing_if = "str::is_empty")]
    /// Its id.
    pub id: Text,
    #[serde(skip_serializing_if = "str::is_empty")]
    /// A human-readable description.
    pub description: Text,
    #[serde(rename = "SourceNS")]
    /// Always `default`.
    pub source_ns: Text,
    /// The caller, or `*`.
    pub source_name: Text,
    #[serde(rename = "DestinationNS")]
    /// Always `default`.
    pub destination_ns: Text,
    /// The called service, or `*`.
    pub destination_name: Text,
    /// Always `consul`.
    pub source_type: Text,
    #[serde(skip_serializing_if = "str::is_empty")]
    /// `allow` or `deny`; left out when that depends on the request.
    pub action: Text,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    /// Permissions that decide per request.
    #[cfg_attr(
        feature = "schema",
        schemars(with = "Vec<serde_json::Map<String, serde_json::Value>>")
    )]
    pub permissions: Vec<Permission>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    /// Arbitrary key-value metadata.
    pub meta: Meta,
    /// Its precedence.
    pub precedence: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The time of its creation, RFC 3339.
    pub created_at: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The time of its last change, RFC 3339.
    pub updated_at: Option<Text>,
    /// The index of the entry's creation.
    pub create_index: Index,
    /// The index of the entry's last change.
    pub modify_index: Index,
}

impl IntentionShown {
    /// Converts an intention of an entry with these indexes to its response format.
    #[must_use]
    pub fn new(intention: &Intention<'_>, created: Index, modified: Index) -> IntentionShown {
        let source = intention.source;
        let meta = source
            .legacy_meta
            .iter()
            .map(|(key, value)| (key.as_str(), Text::from(value.as_str())))
            .collect();

        IntentionShown {
            id: source.legacy_id.as_str().into(),
            description: source.description.as_str().into(),
            source_ns: "default".into(),
            source_name: source.name.as_str().into(),
            destination_ns: "default".into(),
            destination_name: intention.destination.into(),
            source_type: non_empty_or(&source.kind, "consul").into(),
            action: source.action.map_or("", Action::as_str).into(),
            permissions: source.permissions.clone(),
            meta,
            precedence: intention.precedence(),
            created_at: source.legacy_create_time.as_deref().map(Text::from),
            updated_at: source.legacy_update_time.as_deref().map(Text::from),
            create_index: created,
            modify_index: modified,
        }
    }
}

/// An intention in a request. Fields that only responses have are accepted and ignored.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionBody {
    #[serde(rename = "ID")]
    /// Its id.
    pub id: String,
    /// A human-readable description.
    pub description: String,
    #[serde(rename = "SourceNS")]
    /// `default` or empty.
    pub source_ns: String,
    /// The caller, or `*`.
    pub source_name: String,
    #[serde(rename = "DestinationNS")]
    /// `default` or empty.
    pub destination_ns: String,
    /// The called service, or `*`.
    pub destination_name: String,
    /// `consul` or empty.
    pub source_type: String,
    /// `allow`, `deny`, or empty when there are permissions.
    pub action: String,
    /// Permissions that decide per request.
    #[cfg_attr(
        feature = "schema",
        schemars(with = "Vec<serde_json::Map<String, serde_json::Value>>")
    )]
    #[serde(deserialize_with = "null_as_empty")]
    pub permissions: Vec<Permission>,
    /// Arbitrary key-value metadata.
    #[serde(deserialize_with = "null_as_empty")]
    pub meta: std::collections::BTreeMap<String, String>,
    precedence: Ignored,
    created_at: Ignored,
    updated_at: Ignored,
    hash: Ignored,
    default_addr: Ignored,
    default_port: Ignored,
    source_partition: Ignored,
    destination_partition: Ignored,
    source_peer: Ignored,
    create_index: Ignored,
    modify_index: Ignored,
}

impl IntentionBody {
    /// Converts it to the source of an entry.
    ///
    /// # Errors
    /// Names the invalid action.
    pub fn source(&self, name: &str) -> Result<SourceIntention, String> {
        let action = match self.action.as_str() {
            "" => None,
            "allow" => Some(Action::Allow),
            "deny" => Some(Action::Deny),
            other => {
                let other: String = other.chars().take(32).collect();
                return Err(format!(
                    "Action must be set to 'allow' or 'deny', not {other:?}"
                ));
            }
        };

        Ok(SourceIntention {
            name: name.to_owned(),
            action,
            permissions: self.permissions.clone(),
            kind: self.source_type.clone(),
            description: self.description.clone(),
            ..SourceIntention::default()
        })
    }
}

/// The response to a check of whether a call is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct IntentionCheck {
    /// The decision.
    pub allowed: bool,
}

/// The id of a created object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IntentionId {
    #[serde(rename = "ID")]
    /// The id.
    pub id: Text,
}
