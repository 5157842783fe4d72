//! The validated settings of a control node.

use std::path::PathBuf;
use std::time::Duration;

use callboard_node::scheduled_snapshots::Schedule;
use callboard_node::watch_handler::WatchDefinition;
use callboard_proto::NodeName;
use callboard_proto::config_entry::ConfigEntry;
use callboard_registry::HistoryLimits;

use super::acl::AclConfig;
use super::auto_encrypt::AutoEncryptSettings;
use super::cluster::ClusterSettings;
use super::connect::ConnectSettings;
use super::definitions::Definitions;
use super::dns::DnsConfig;
use super::limits::{HttpSettings, LimitSettings, QuerySettings};
use super::log::{LogFile, LogSettings};
use super::net::NetSettings;
use super::telemetry::TelemetrySettings;
use super::tls::TlsSettings;

/// The validated settings of a control node.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Development mode: everything in memory, on loopback.
    pub dev: bool,
    /// The name of this node.
    pub node_name: NodeName,
    /// The configured UUID, if any.
    pub node_id: Option<String>,
    /// The node's metadata.
    pub node_meta: callboard_proto::text::Meta,
    /// The datacenter.
    pub datacenter: String,
    /// The DNS domain, without dots around it.
    pub domain: String,
    /// An additional DNS domain.
    pub alt_domain: Option<String>,
    /// Addresses and ports.
    pub net: NetSettings,
    /// The directory for the Raft log and checkpoints; `None` keeps everything in memory.
    pub data_dir: Option<PathBuf>,
    /// The file for the process id.
    pub pid_file: Option<PathBuf>,
    /// The log.
    pub log: LogSettings,
    /// DNS servers for other domains.
    pub recursors: Vec<std::net::SocketAddr>,
    /// Whether the recursors are asked in random order.
    pub recursors_at_random: bool,
    /// Settings of DNS responses.
    pub dns: DnsConfig,
    /// Wait times of blocking queries.
    pub queries: QuerySettings,
    /// Whether checks registered over HTTP may run scripts.
    pub scripts: bool,
    /// Whether checks from configuration files may run scripts.
    pub scripts_local: bool,
    /// Whether other nodes may run commands on this one.
    pub remote_exec: bool,
    /// How long a change of a check's output alone is delayed.
    pub check_update_interval: Duration,
    /// The largest stored check output, in bytes; 0 stores none.
    pub check_output_max: usize,
    /// The shortest TTL that a session may have.
    pub session_ttl_min: Duration,
    /// Services and checks from the files.
    pub definitions: Definitions,
    /// Watches with their handlers.
    pub watches: Vec<WatchDefinition>,
    /// Config entries that are created if none has their name.
    pub config_entries: Vec<ConfigEntry>,
    /// The role of this node in the cluster.
    pub cluster: ClusterSettings,
    /// Access control.
    pub acl: AclConfig,
    /// TLS.
    pub tls: TlsSettings,
    /// Certificates that servers issue to client agents.
    pub auto_encrypt: AutoEncryptSettings,
    /// The service mesh.
    pub connect: ConnectSettings,
    /// The bounds of the history.
    pub history: HistoryLimits,
    /// The audit log, if it is on.
    pub audit_log: Option<LogFile>,
    /// Whether the audit log includes heartbeats and traffic summaries.
    pub audits_heartbeats: bool,
    /// Scheduled snapshots, if they are on.
    pub snapshots: Option<Schedule>,
    /// Limits for clients.
    pub limits: LimitSettings,
    /// Settings of the HTTP API.
    pub http: HttpSettings,
    /// Metrics.
    pub telemetry: TelemetrySettings,
    /// Whether the web console is served.
    pub console: bool,
    /// Whether a changed file causes a reload.
    pub auto_reload: bool,
    /// Accepted and ignored settings, one line each, logged once at start.
    pub notes: Vec<String>,
    /// Warnings about settings that work but should be changed, one line each.
    pub warnings: Vec<String>,
}
