//! `/v1/health/…`: checks, and services with their health.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::catalog::{NodeService, NodeShown};
use crate::check::{AggregatedStatus, Check, CheckOwner, CheckStatus, RELEASE_HOLD};
use crate::condition::Condition;
use crate::duration::GoDuration;
use crate::index::Index;
use crate::json::null_as_empty;
use crate::name::{CheckId, InstanceId, NodeName, ServiceName};
use crate::text::{Tags, Text};
use crate::text_facts;

/// A check in a response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct HealthCheck {
    /// The node.
    pub node: NodeName,
    #[serde(rename = "CheckID")]
    /// The id, unique on its node.
    pub id: CheckId,
    /// A human-readable name.
    pub name: Text,
    /// The status.
    pub status: CheckStatus,
    /// Notes for operators.
    #[serde(default)]
    pub notes: Text,
    /// The output of the last run.
    #[serde(default)]
    pub output: Text,
    #[serde(rename = "ServiceID", default)]
    /// The checked instance; empty for a check of the node.
    pub instance: InstanceId,
    #[serde(rename = "ServiceName", default)]
    /// Its service.
    pub service: ServiceName,
    #[serde(default)]
    /// Its tags.
    pub service_tags: Tags,
    #[serde(rename = "Type", default)]
    /// `http`, `tcp`, `ttl`, …
    pub kind: Text,
    #[serde(default)]
    /// As configured, or empty.
    pub interval: Text,
    #[serde(default)]
    /// As configured, or empty.
    pub timeout: Text,
    #[serde(default)]
    /// Always 0 here.
    pub exposed_port: u16,
    #[serde(default)]
    /// The definition written by a catalog client; empty for checks of an agent.
    pub definition: serde_json::Value,
    #[serde(default)]
    /// The index of its registration.
    pub create_index: Index,
    #[serde(default)]
    /// The index of its last change.
    pub modify_index: Index,
}

/// The field `Definition` of a response: what a catalog client wrote, else an empty object.
fn shown_definition(check: &Check) -> serde_json::Value {
    if check.owner == CheckOwner::Agent || check.shown_definition.is_empty() {
        return serde_json::Value::Object(serde_json::Map::new());
    }

    // A definition is stored as it was sent, with its field names in any case.
    let fields: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&check.shown_definition).unwrap_or_default();
    fields
        .into_iter()
        .map(|(name, value)| (consul_spelling(name), value))
        .collect()
}

/// Leaves out the fields that may have a secret, and the credentials in the URL.
fn public_definition(mut definition: serde_json::Value) -> serde_json::Value {
    if let Some(fields) = definition.as_object_mut() {
        fields.retain(|name, _| {
            is_known_field(name) && !["Header", "Body", "ScriptArgs"].contains(&name.as_str())
        });
        if let Some(serde_json::Value::String(url)) = fields.get_mut("HTTP") {
            *url = crate::conceal::url(url);
        }
    }
    definition
}

const FIELDS: &str = "HTTP Header Method Body DisableRedirects TLSServerName TLSSkipVerify TCP \
                      TCPUseTLS UDP GRPC GRPCUseTLS H2PING H2PingUseTLS OSService Interval \
                      Timeout TTL OutputMaxSize ScriptArgs Shell DockerContainerID \
                      DeregisterCriticalServiceAfter AliasNode AliasService SessionName";

fn is_known_field(name: &str) -> bool {
    FIELDS.split(' ').any(|known| known == name)
}

/// Spells a field of a definition as Consul does. An unknown name stays as it is.
fn consul_spelling(name: String) -> String {
    let without_underscores = name.replace('_', "");
    FIELDS
        .split(' ')
        .find(|spelling| spelling.eq_ignore_ascii_case(&without_underscores))
        .map_or(name, str::to_owned)
}

/// Formats a duration in Go's notation; empty if it is not set.
fn duration_text(duration: Option<Duration>) -> Text {
    match duration {
        None | Some(Duration::ZERO) => Text::default(),
        Some(duration) => GoDuration::from(duration).to_string().into(),
    }
}

impl HealthCheck {
    /// Whether it is the check by which a release holds its instance back.
    #[must_use]
    pub fn is_hold(&self) -> bool {
        self.id.as_str().starts_with(RELEASE_HOLD)
    }

    /// Its condition. Consul's responses have no field for that, so the texts tell it.
    #[must_use]
    pub fn condition(&self) -> Condition {
        text_facts::condition_of_check(self.id.as_str(), &self.notes, &self.output)
    }

    /// Adds the secrets of the definition of `check`, for a reader who may write it.
    pub fn reveal(&mut self, check: &Check) {
        self.definition = shown_definition(check);
    }

    /// Converts a row to its response format, without the secrets of its definition.
    #[must_use]
    pub fn of(check: &Check) -> HealthCheck {
        let definition = check.definition.as_deref();
        HealthCheck {
            node: check.node.clone(),
            id: check.id.clone(),
            name: check.name.clone(),
            status: check.status,
            notes: check.notes.clone(),
            output: check.output.clone(),
            instance: check.instance.clone(),
            service: check.service.clone(),
            service_tags: check.service_tags.clone(),
            kind: check.kind.clone(),
            interval: duration_text(definition.map(|definition| definition.interval)),
            timeout: duration_text(definition.map(|definition| definition.timeout)),
            exposed_port: 0,
            definition: public_definition(shown_definition(check)),
            create_index: check.created,
            modify_index: check.modified,
        }
    }
}

/// An element of `GET /v1/health/service/:name`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ServiceEntry {
    /// The node of the instance.
    pub node: NodeShown,
    /// The instance.
    pub service: NodeService,
    /// Its checks and those of its node.
    #[serde(deserialize_with = "null_as_empty")]
    pub checks: Vec<HealthCheck>,
}

impl ServiceEntry {
    /// The combined status of all checks.
    #[must_use]
    pub fn status(&self) -> AggregatedStatus {
        AggregatedStatus::of(
            self.checks
                .iter()
                .map(|check| (check.id.as_str(), check.status)),
        )
    }
}
