//! Check definitions in requests.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::decode::{Ignored, Secret};
use crate::check::Check;
use crate::definition::Figures;
use crate::duration::GoDuration;
use crate::json::null_as_empty;

/// A check in a request body, alone or inside a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CheckRequest {
    #[serde(
        rename(serialize = "CheckID", deserialize = "id"),
        alias = "checkid",
        skip_serializing_if = "String::is_empty"
    )]
    /// Its id; by default derived from the service or the name.
    pub id: String,
    #[serde(
        rename(serialize = "Name", deserialize = "name"),
        skip_serializing_if = "String::is_empty"
    )]
    /// A human-readable name.
    pub name: String,
    #[serde(
        rename(serialize = "Notes", deserialize = "notes"),
        skip_serializing_if = "String::is_empty"
    )]
    /// Notes for operators.
    pub notes: String,
    #[serde(
        rename(serialize = "Status", deserialize = "status"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The initial status.
    pub status: String,
    #[serde(
        rename(serialize = "ServiceID", deserialize = "serviceid"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The checked instance; only for a check that is registered separately.
    pub service_id: String,
    #[serde(
        rename(serialize = "Args", deserialize = "args"),
        alias = "scriptargs",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// A program and its arguments.
    pub args: Vec<String>,
    #[serde(
        rename(serialize = "Interval", deserialize = "interval"),
        skip_serializing_if = "is_zero"
    )]
    /// Time between runs.
    pub interval: GoDuration,
    #[serde(
        rename(serialize = "Timeout", deserialize = "timeout"),
        skip_serializing_if = "is_zero"
    )]
    /// Time for one run.
    pub timeout: GoDuration,
    #[serde(
        rename(serialize = "TTL", deserialize = "ttl"),
        skip_serializing_if = "is_zero"
    )]
    /// How long a heartbeat is valid.
    pub ttl: GoDuration,
    #[serde(
        rename(serialize = "HTTP", deserialize = "http"),
        skip_serializing_if = "String::is_empty"
    )]
    /// A URL.
    pub http: String,
    #[serde(
        rename(serialize = "Method", deserialize = "method"),
        skip_serializing_if = "String::is_empty"
    )]
    /// Its method.
    pub method: String,
    #[serde(
        rename(serialize = "Header", deserialize = "header"),
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "null_as_empty"
    )]
    /// Its headers.
    pub header: BTreeMap<String, Vec<String>>,
    #[serde(
        rename(serialize = "Body", deserialize = "body"),
        skip_serializing_if = "String::is_empty"
    )]
    /// Its body.
    pub body: String,
    #[serde(
        rename(serialize = "DisableRedirects", deserialize = "disableredirects"),
        skip_serializing_if = "is_false"
    )]
    /// Whether a redirect counts as critical instead of being followed.
    pub disable_redirects: bool,
    #[serde(
        rename(serialize = "TLSServerName", deserialize = "tlsservername"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The server name to verify.
    pub tls_server_name: String,
    #[serde(
        rename(serialize = "TLSSkipVerify", deserialize = "tlsskipverify"),
        skip_serializing_if = "is_false"
    )]
    /// Accepts any certificate.
    pub tls_skip_verify: bool,
    #[serde(
        rename(serialize = "TCP", deserialize = "tcp"),
        skip_serializing_if = "String::is_empty"
    )]
    /// `host:port`.
    pub tcp: String,
    #[serde(
        rename(serialize = "TCPUseTLS", deserialize = "tcpusetls"),
        skip_serializing_if = "is_false"
    )]
    /// Whether to use TLS.
    pub tcp_use_tls: bool,
    #[serde(
        rename(serialize = "UDP", deserialize = "udp"),
        skip_serializing_if = "String::is_empty"
    )]
    /// `host:port`.
    pub udp: String,
    #[serde(
        rename(serialize = "GRPC", deserialize = "grpc"),
        skip_serializing_if = "String::is_empty"
    )]
    /// `host:port`, then optionally `/service`.
    pub grpc: String,
    #[serde(
        rename(serialize = "GRPCUseTLS", deserialize = "grpcusetls"),
        skip_serializing_if = "is_false"
    )]
    /// Whether to use TLS.
    pub grpc_use_tls: bool,
    #[serde(
        rename(serialize = "H2PING", deserialize = "h2ping"),
        skip_serializing_if = "String::is_empty"
    )]
    /// `host:port`.
    pub h2ping: String,
    #[serde(
        rename(serialize = "H2PingUseTLS", deserialize = "h2pingusetls"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Whether to use TLS; true by default.
    pub h2ping_use_tls: Option<bool>,
    #[serde(
        rename(serialize = "AliasNode", deserialize = "aliasnode"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The node of the instance whose health is copied.
    pub alias_node: String,
    #[serde(
        rename(serialize = "AliasService", deserialize = "aliasservice"),
        skip_serializing_if = "String::is_empty"
    )]
    /// The id of the instance whose health is copied.
    pub alias_service: String,
    #[serde(
        rename(
            serialize = "SuccessBeforePassing",
            deserialize = "successbeforepassing"
        ),
        skip_serializing_if = "is_zero_count"
    )]
    /// Successful results before passing.
    pub success_before_passing: u32,
    #[serde(
        rename(
            serialize = "FailuresBeforeWarning",
            deserialize = "failuresbeforewarning"
        ),
        skip_serializing_if = "is_zero_count"
    )]
    /// Failed results before warning; 0 means as many as before critical.
    pub failures_before_warning: u32,
    #[serde(
        rename(
            serialize = "FailuresBeforeCritical",
            deserialize = "failuresbeforecritical"
        ),
        skip_serializing_if = "is_zero_count"
    )]
    /// Failed results before critical.
    pub failures_before_critical: u32,
    #[serde(
        rename(
            serialize = "DeregisterCriticalServiceAfter",
            deserialize = "deregistercriticalserviceafter"
        ),
        skip_serializing_if = "is_zero"
    )]
    /// The time in critical after which the instance is deregistered; at least a minute.
    pub deregister_critical_service_after: GoDuration,
    #[serde(
        rename(serialize = "OutputMaxSize", deserialize = "outputmaxsize"),
        skip_serializing_if = "is_zero_size"
    )]
    /// The maximum size of the stored output, in bytes.
    pub output_max_size: i64,
    #[serde(
        rename(serialize = "MaxLatency", deserialize = "maxlatency"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: the limit of the probe's latency.
    pub max_latency: Option<LatencyRequest>,
    #[serde(
        rename(serialize = "MaxMemory", deserialize = "maxmemory"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: the limit of the process's resident memory, in bytes.
    pub max_memory: Option<LimitRequest>,
    #[serde(
        rename(serialize = "MaxCPU", deserialize = "maxcpu"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: the limit of the process's CPU usage, in cores.
    pub max_cpu: Option<LimitRequest>,
    #[serde(
        rename(serialize = "MinThroughput", deserialize = "minthroughput"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: the minimum requests per second.
    pub min_throughput: Option<LimitRequest>,
    #[serde(
        rename(serialize = "MaxErrorRate", deserialize = "maxerrorrate"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: the maximum share of failed requests, 0 to 1.
    pub max_error_rate: Option<LimitRequest>,
    #[serde(
        rename(serialize = "Pid", deserialize = "pid"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: the process whose memory and CPU are measured.
    pub pid: Option<u32>,
    #[serde(rename(deserialize = "dockercontainerid"), skip_serializing)]
    /// Refused: container checks are not supported.
    pub docker_container_id: String,
    #[serde(rename(deserialize = "osservice"), skip_serializing)]
    /// Refused: service manager checks are not supported.
    pub os_service: String,
    #[serde(rename(deserialize = "shell"), skip_serializing)]
    /// The shell of a container check; unused.
    pub shell: String,
    #[serde(rename(deserialize = "token"), skip_serializing)]
    /// Accepted and ignored.
    pub token: Secret,
    #[serde(
        rename(deserialize = "proxyhttp"),
        alias = "proxygrpc",
        alias = "namespace",
        alias = "partition",
        skip_serializing
    )]
    /// Accepted and ignored.
    pub ignored: Ignored,
}

/// A warning and a critical limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LimitRequest {
    #[serde(
        rename(serialize = "Warning", deserialize = "warning"),
        skip_serializing_if = "Option::is_none"
    )]
    /// The limit for warning.
    pub warning: Option<f64>,
    #[serde(
        rename(serialize = "Critical", deserialize = "critical"),
        skip_serializing_if = "Option::is_none"
    )]
    /// The limit for critical.
    pub critical: Option<f64>,
}

/// A limit on a percentile of the probe's latency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LatencyRequest {
    #[serde(
        rename(serialize = "Percentile", deserialize = "percentile"),
        skip_serializing_if = "Option::is_none"
    )]
    /// The percentile; 99 by default.
    pub percentile: Option<f64>,
    #[serde(
        rename(serialize = "Window", deserialize = "window"),
        skip_serializing_if = "Option::is_none"
    )]
    /// The number of recent runs considered; 20 by default.
    pub window: Option<u32>,
    #[serde(
        rename(serialize = "Warning", deserialize = "warning"),
        skip_serializing_if = "is_zero"
    )]
    /// The limit for warning.
    pub warning: GoDuration,
    #[serde(
        rename(serialize = "Critical", deserialize = "critical"),
        skip_serializing_if = "is_zero"
    )]
    /// The limit for critical.
    pub critical: GoDuration,
}

fn is_zero(duration: &GoDuration) -> bool {
    duration.0 == 0
}

fn is_zero_count(number: &u32) -> bool {
    *number == 0
}

fn is_zero_size(number: &i64) -> bool {
    *number == 0
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// Body of `PUT /v1/agent/check/update/:id`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CheckUpdate {
    #[serde(rename(serialize = "Status", deserialize = "status"))]
    /// One of the three statuses.
    pub status: String,
    #[serde(rename(serialize = "Output", deserialize = "output"))]
    /// The output of the check.
    pub output: String,
    #[serde(
        rename(serialize = "Figures", deserialize = "figures"),
        skip_serializing_if = "Option::is_none"
    )]
    /// Extension of Callboard: metrics reported by the application, for the limits.
    pub figures: Option<Figures>,
}

/// A valid check to be registered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NewCheck {
    /// The row; indexes and service fields are filled in when it is applied.
    pub check: Check,
    /// Whether the request gave an initial status; otherwise an existing check keeps its status.
    pub status_given: bool,
}
