//! `/v1/health/…`: checks, and services with their health.

use serde::{Deserialize, Serialize};

use super::catalog::{NodeService, NodeShown};
use crate::check::{AggregatedStatus, Check, CheckOwner, CheckStatus};
use crate::definition::CheckDefinition;
use crate::duration::GoDuration;
use crate::index::Index;
use crate::name::{CheckId, InstanceId, NodeName, ServiceName};
use crate::text::{Tags, Text};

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

/// A definition is stored as it was sent, with its field names in any case.
fn with_consuls_names(fields: serde_json::Map<String, serde_json::Value>) -> serde_json::Value {
    const NAMES: &str = "HTTP Header Method Body DisableRedirects TLSServerName TLSSkipVerify TCP \
                         TCPUseTLS UDP GRPC GRPCUseTLS H2PING H2PingUseTLS OSService Interval \
                         Timeout TTL OutputMaxSize ScriptArgs Shell DockerContainerID \
                         DeregisterCriticalServiceAfter AliasNode AliasService SessionName";
    let rename = |name: String| {
        let plain = name.replace('_', "");
        NAMES
            .split(' ')
            .find(|known| known.eq_ignore_ascii_case(&plain))
            .map_or(name, str::to_owned)
    };
    fields
        .into_iter()
        .map(|(name, value)| (rename(name), value))
        .collect()
}

impl HealthCheck {
    /// Converts a row to its response format.
    #[must_use]
    pub fn of(check: &Check) -> HealthCheck {
        let text = |pick: fn(&CheckDefinition) -> std::time::Duration| match &check.definition {
            Some(definition) if !pick(definition).is_zero() => {
                GoDuration::from(pick(definition)).to_string().into()
            }
            _ => Text::default(),
        };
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
            interval: text(|definition| definition.interval),
            timeout: text(|definition| definition.timeout),
            exposed_port: 0,
            definition: match check.owner == CheckOwner::Agent || check.shown_definition.is_empty()
            {
                true => serde_json::Value::Object(serde_json::Map::new()),
                false => with_consuls_names(
                    serde_json::from_str(&check.shown_definition).unwrap_or_default(),
                ),
            },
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
