//! The definition of a check, from which a runner determines the status.
//!
//! These values are valid: `api::check` converts a request body to a definition or names the
//! invalid field. The runner is part of the SDK.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::check_type::CheckType;
use crate::name::{InstanceId, NodeName};
use crate::text::Text;

/// The maximum size of the stored output, in bytes, unless the check sets a lower limit.
pub const OUTPUT_MAX: usize = 4096;
/// The minimum time between two runs.
pub const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The minimum time after which a critical instance is deregistered.
pub const REAP_AFTER_MIN: Duration = Duration::from_secs(60);

/// A complete definition of a check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckDefinition {
    /// The kind of check.
    pub probe: Probe,
    /// The time between the end of a run and the start of the next; zero for TTL and alias checks.
    pub interval: Duration,
    /// The time limit of a run; zero for the default of the kind.
    pub timeout: Duration,
    /// The number of consecutive results that change the status.
    pub thresholds: Thresholds,
    /// The time in critical after which the instance is deregistered.
    pub reap_after: Option<Duration>,
    /// The maximum size of the stored output, in bytes.
    pub output_max: usize,
    /// Limits of measured values.
    pub limits: Limits,
}

/// The kinds of checks.
///
/// The log and checkpoints store a variant by its position, so a new one goes at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Probe {
    /// Waits for heartbeats of the application; becomes critical without one.
    Ttl {
        /// How long a heartbeat is valid.
        ttl: Duration,
    },
    /// An HTTP request: 2xx is passing, 429 is a warning.
    Http(HttpProbe),
    /// A TCP connection.
    Tcp {
        /// `host:port`.
        address: Text,
        /// TLS settings, if TLS is used.
        tls: Option<Tls>,
    },
    /// A UDP datagram: a response or silence is passing, a refusal is critical.
    Udp {
        /// `host:port`.
        address: Text,
    },
    /// The standard gRPC health service.
    Grpc {
        /// `host:port`.
        address: Text,
        /// The service to query; empty for the whole server.
        service: Text,
        /// TLS settings, if TLS is used.
        tls: Option<Tls>,
    },
    /// An HTTP/2 PING frame.
    H2Ping {
        /// `host:port`.
        address: Text,
        /// TLS settings, if TLS is used.
        tls: Option<Tls>,
    },
    /// A program: exit code 0 is passing, 1 is a warning.
    Script {
        /// The program and its arguments, executed without a shell.
        args: Vec<Text>,
    },
    /// The combined checks of another instance.
    Alias {
        /// Its node; none for the same node.
        node: NodeName,
        /// The instance; none for the node itself.
        instance: InstanceId,
    },
}

impl Probe {
    /// Returns its type.
    #[must_use]
    pub fn check_type(&self) -> CheckType {
        match self {
            Probe::Ttl { .. } => CheckType::Ttl,
            Probe::Http(_) => CheckType::Http,
            Probe::Tcp { .. } => CheckType::Tcp,
            Probe::Udp { .. } => CheckType::Udp,
            Probe::Grpc { .. } => CheckType::Grpc,
            Probe::H2Ping { .. } => CheckType::H2Ping,
            Probe::Script { .. } => CheckType::Script,
            Probe::Alias { .. } => CheckType::Alias,
        }
    }
}

/// The request of an HTTP check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpProbe {
    /// The complete URL, `http://` or `https://`.
    pub url: Text,
    /// The method, upper case.
    pub method: Text,
    /// The headers, in order. `Host` may be set.
    pub header: Vec<(Text, Text)>,
    /// The request's body.
    pub body: Text,
    /// Whether up to ten redirects are followed; otherwise a redirect is critical.
    pub follow_redirects: bool,
    /// How an `https` server is verified.
    pub tls: Tls,
}

/// How a TLS server is verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// The server name to request and verify; empty for the host of the address.
    pub server_name: Text,
    /// Accepts any certificate.
    pub skip_verify: bool,
}

/// The number of consecutive results that change the status; 0 and 1 both mean the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thresholds {
    /// Successful results before passing.
    pub passing: u32,
    /// Failed results before warning.
    pub warning: u32,
    /// Failed results before critical.
    pub critical: u32,
}

/// The values beyond which a check is a warning or critical.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Limit {
    /// The limit for warning.
    pub warning: Option<f64>,
    /// The limit for critical.
    pub critical: Option<f64>,
}

/// Limits of service quality, which an instance must meet in addition to its probe.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Limits {
    /// The maximum latency of the probe, in seconds.
    pub latency: Option<LatencyLimit>,
    /// The maximum resident memory of the process, in bytes.
    pub memory: Option<Limit>,
    /// The maximum CPU usage of the process, in cores (1.5 = one and a half).
    pub cpu: Option<Limit>,
    /// The minimum requests per second, as reported by the application.
    pub throughput_min: Option<Limit>,
    /// The maximum share of failed requests (0 to 1), as reported by the application.
    pub error_rate: Option<Limit>,
    /// The process whose memory and CPU are measured; by default the one that listens on the
    /// instance's port.
    pub pid: Option<u32>,
}

impl Limits {
    /// Returns whether no limit is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        // The process id is not a limit.
        let without_limits = Limits {
            pid: self.pid,
            ..Limits::default()
        };
        *self == without_limits
    }
}

/// A limit for a percentile of the probe's recent latencies.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct LatencyLimit {
    /// The percentile, above 0 and at most 100.
    pub percentile: f64,
    /// The number of runs considered, 1 to 1000.
    pub window: u32,
    /// The limit, in seconds.
    pub limit: Limit,
}

/// The metrics that an application reports with a heartbeat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Figures {
    /// Requests per second.
    #[serde(skip_serializing_if = "Option::is_none", alias = "throughput")]
    pub throughput: Option<f64>,
    /// Share of failed requests, 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none", alias = "errorrate")]
    pub error_rate: Option<f64>,
    /// Latency in seconds.
    #[serde(skip_serializing_if = "Option::is_none", alias = "latency")]
    pub latency: Option<f64>,
    /// Resident memory in bytes.
    #[serde(skip_serializing_if = "Option::is_none", alias = "memory")]
    pub memory: Option<f64>,
    /// CPU in cores.
    #[serde(skip_serializing_if = "Option::is_none", alias = "cpu")]
    pub cpu: Option<f64>,
}
