//! `service-defaults`: settings of a service, above all its protocol.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rules::{InvalidEntry, Validator, is_default};
use crate::duration::{GoDuration, as_nanos, as_optional_nanos};
use crate::json::null_as_empty;

/// The settings of a service. Fields that only mesh proxies use are stored as written.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceDefaults {
    /// The service.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `tcp` (also when empty), `http`, `http2`, `grpc`; anything else is treated as `tcp`.
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The proxy mode.
    pub mode: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Settings for calls from this service to others.
    pub upstream_config: Option<UpstreamConfiguration>,
    #[serde(skip_serializing_if = "is_default")]
    /// The maximum number of connections to an instance; 0 for no limit.
    pub max_inbound_connections: u32,
    #[serde(skip_serializing_if = "is_default")]
    /// The connect timeout of the local proxy, in milliseconds; 0 for the default.
    pub local_connect_timeout_ms: u64,
    #[serde(skip_serializing_if = "is_default")]
    /// The request timeout of the local proxy, in milliseconds; 0 for the default.
    pub local_request_timeout_ms: u64,
    #[serde(skip_serializing_if = "is_default")]
    /// How a proxy distributes connections over its threads.
    pub balance_inbound_connections: String,
    #[serde(rename = "ExternalSNI", skip_serializing_if = "is_default")]
    /// The TLS name of a service outside the mesh.
    pub external_sni: String,
    #[serde(rename = "MutualTLSMode", skip_serializing_if = "is_default")]
    /// Whether mutual TLS is required.
    pub mutual_tls_mode: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub transparent_proxy: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub mesh_gateway: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub expose: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub destination: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub rate_limits: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub envoy_extensions: Option<Value>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Arbitrary key-value metadata.
    pub meta: BTreeMap<String, String>,
}

/// Settings for calls to other services.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpstreamConfiguration {
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Settings for individual services, by name.
    pub overrides: Vec<UpstreamConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Settings for all others.
    pub defaults: Option<UpstreamConfig>,
}

/// Settings for calls to one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpstreamConfig {
    #[serde(skip_serializing_if = "is_default")]
    /// The service that is called; empty in the defaults.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: cluster peering is not supported.
    pub peer: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its protocol, if it differs from the service's own setting.
    pub protocol: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The connect timeout, in milliseconds; 0 for the default.
    pub connect_timeout_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Limits of concurrent use.
    pub limits: Option<UpstreamLimits>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// When a failing instance is ejected.
    pub passive_health_check: Option<PassiveHealthCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Interpreted by proxies only.
    pub mesh_gateway: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    /// How a proxy distributes connections over its threads.
    pub balance_outbound_connections: String,
    #[serde(rename = "EnvoyListenerJSON", skip_serializing_if = "is_default")]
    /// Interpreted by proxies only.
    pub envoy_listener_json: String,
    #[serde(rename = "EnvoyClusterJSON", skip_serializing_if = "is_default")]
    /// Interpreted by proxies only.
    pub envoy_cluster_json: String,
}

/// Limits of concurrent use; `None` for no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpstreamLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Connections.
    pub max_connections: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Requests that wait for a connection.
    pub max_pending_requests: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Requests in flight.
    pub max_concurrent_requests: Option<u32>,
}

/// When a failing instance is ejected temporarily.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PassiveHealthCheck {
    #[serde(skip_serializing_if = "is_default", serialize_with = "as_nanos")]
    /// The interval between two checks.
    pub interval: GoDuration,
    #[serde(skip_serializing_if = "is_default")]
    /// The number of consecutive failures; 0 for the default.
    pub max_failures: u32,
    #[serde(
        rename = "EnforcingConsecutive5xx",
        skip_serializing_if = "Option::is_none"
    )]
    /// The probability that an ejection is enforced, in percent.
    pub enforcing_consecutive_5xx: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The maximum share of ejected instances, in percent.
    pub max_ejection_percent: Option<u32>,
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "as_optional_nanos"
    )]
    /// The duration of the first ejection.
    pub base_ejection_time: Option<GoDuration>,
}

impl ServiceDefaults {
    pub(super) fn normalise(&mut self) {
        self.protocol.make_ascii_lowercase();
    }

    /// Checks the typed fields. Those that are stored as written may have any value.
    pub(super) fn validate(&self) -> Result<(), InvalidEntry> {
        let validator = Validator::top_level();
        validator.require(
            self.protocol.len() <= 64,
            "Protocol is longer than 64 bytes",
        )?;
        validator.require(
            matches!(
                self.balance_inbound_connections.as_str(),
                "" | "exact_balance"
            ),
            "BalanceInboundConnections is neither empty nor exact_balance",
        )?;

        let Some(upstreams) = &self.upstream_config else {
            return Ok(());
        };
        if let Some(defaults) = &upstreams.defaults {
            Validator::at("UpstreamConfig.Defaults")
                .require(defaults.name.is_empty(), "Name must be empty")?;
            defaults.validate("UpstreamConfig.Defaults")?;
        }
        for (number, upstream) in upstreams.overrides.iter().enumerate() {
            let field_path = format!("UpstreamConfig.Overrides[{number}]");
            Validator::at(&field_path).require(!upstream.name.is_empty(), "Name is missing")?;
            upstream.validate(&field_path)?;
        }
        Ok(())
    }
}

impl UpstreamConfig {
    /// Checks that the upstream is in this cluster, and that its ejection settings are in range.
    fn validate(&self, field_path: &str) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        validator.require_default_tenant("Namespace", &self.namespace)?;
        validator.require_default_tenant("Partition", &self.partition)?;
        validator.refuse_unsupported("Peer", &self.peer)?;

        if let Some(check) = &self.passive_health_check {
            validator.require_not_negative("PassiveHealthCheck.Interval", check.interval)?;
            validator.require_not_negative(
                "PassiveHealthCheck.BaseEjectionTime",
                check.base_ejection_time.unwrap_or_default(),
            )?;
            for (field, percent) in [
                ("EnforcingConsecutive5xx", check.enforcing_consecutive_5xx),
                ("MaxEjectionPercent", check.max_ejection_percent),
            ] {
                if percent.is_some_and(|percent| percent > 100) {
                    return validator.fail(format!("PassiveHealthCheck.{field} must be 0 to 100"));
                }
            }
        }
        Ok(())
    }
}
