//! The flags of the command `agent`.
//!
//! Each flag sets a key of the configuration file and is merged last: single values replace, lists
//! append.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Map, Value, json};

use super::merge::merge;

/// Run a control node. Boolean flags can be written as `-flag`, `-flag=true` or `-flag=false`.
#[derive(Debug, Clone, Default, Args)]
#[command(rename_all = "kebab-case")]
pub struct AgentFlags {
    /// Development mode: keep everything in memory, listen on loopback
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub dev: Option<bool>,
    /// Run as a single server for other hosts; needs CALLBOARD_MANAGEMENT_TOKEN or -client
    #[arg(long, conflicts_with = "dev")]
    pub single: bool,
    /// Whether the binary was called as `consul`, which names the log file in a directory.
    #[arg(skip)]
    pub as_consul: bool,
    /// Run as a server, which can vote
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub server: Option<bool>,
    /// Bootstrap as a cluster of one
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub bootstrap: Option<bool>,
    /// Bootstrap once this many servers have joined, for example 3
    #[arg(long = "bootstrap-expect", value_name = "COUNT")]
    pub bootstrap_expect: Option<u64>,
    /// Name of this node [default: the host name]
    #[arg(long, env = "CALLBOARD_NODE")]
    pub node: Option<String>,
    /// UUID of this node [default: random, kept in the data directory]
    #[arg(long = "node-id", value_name = "UUID")]
    pub node_id: Option<String>,
    /// Metadata of this node, for example rack:r7; may be repeated
    #[arg(long = "node-meta", value_name = "KEY:VALUE")]
    pub node_meta: Vec<String>,
    /// Datacenter of this node [default: dc1]
    #[arg(long, env = "CALLBOARD_DATACENTER")]
    pub datacenter: Option<String>,
    /// DNS domain [default: consul]
    #[arg(long, env = "CALLBOARD_DOMAIN")]
    pub domain: Option<String>,
    /// Additional DNS domain
    #[arg(long = "alt-domain")]
    pub alt_domain: Option<String>,
    /// Address for other nodes [default: 0.0.0.0, with -dev 127.0.0.1]
    #[arg(long, env = "CALLBOARD_BIND")]
    pub bind: Option<String>,
    /// Address that other nodes use to reach this one [default: the bind address, or a private one]
    #[arg(long, env = "CALLBOARD_ADVERTISE")]
    pub advertise: Option<String>,
    /// Address shown to other datacenters
    #[arg(long = "advertise-wan", value_name = "ADVERTISE")]
    pub advertise_wan: Option<String>,
    /// Address for gossip [default: the bind address]
    #[arg(long = "serf-lan-bind", value_name = "BIND")]
    pub serf_lan_bind: Option<String>,
    /// Addresses for HTTP and DNS clients, separated by spaces [default: 127.0.0.1]
    #[arg(long, env = "CALLBOARD_CLIENT")]
    pub client: Option<String>,
    /// Directory for the Raft log and checkpoints
    #[arg(long = "data-dir", env = "CALLBOARD_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Configuration file or directory; may be repeated, later ones take precedence
    #[arg(long = "config-file", value_name = "FILE")]
    pub config_file: Vec<PathBuf>,
    /// Directory with configuration files (*.json, *.hcl, *.toml), read in lexical order; may be
    /// repeated
    #[arg(long = "config-dir", value_name = "DIR")]
    pub config_dir: Vec<PathBuf>,
    /// Format of all configuration files: hcl, json or toml [default: by file extension]
    #[arg(long = "config-format", value_name = "FORMAT")]
    pub config_format: Option<String>,
    /// Configuration fragment, for example 'ports { dns = 53 }'; may be repeated
    #[arg(long, value_name = "FRAGMENT")]
    pub hcl: Vec<String>,
    /// Reload when a configuration file changes
    #[arg(
        long = "auto-reload-config",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub auto_reload_config: Option<bool>,
    /// File to write the process id to
    #[arg(long = "pid-file", value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// Log level: trace, debug, info, warn or err [default: info, with -dev debug]
    #[arg(long = "log-level", env = "CALLBOARD_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Write the log as JSON
    #[arg(
        long = "log-json",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub log_json: Option<bool>,
    /// File to write the log to, in addition to standard error
    #[arg(long = "log-file", value_name = "FILE")]
    pub log_file: Option<PathBuf>,
    /// Rotate the log file at this size
    #[arg(long = "log-rotate-bytes", value_name = "BYTES")]
    pub log_rotate_bytes: Option<u64>,
    /// Rotate the log file at this age, for example 12h [default: 24h]
    #[arg(long = "log-rotate-duration", value_name = "DURATION")]
    pub log_rotate_duration: Option<String>,
    /// Rotated log files to keep; 0 keeps all, -1 none
    #[arg(
        long = "log-rotate-max-files",
        value_name = "COUNT",
        allow_negative_numbers = true
    )]
    pub log_rotate_max_files: Option<i64>,
    /// HTTP port; 0 picks a free one, -1 disables HTTP [default: 8500]
    #[arg(
        long = "http-port",
        env = "CALLBOARD_HTTP_PORT",
        allow_negative_numbers = true,
        value_name = "PORT"
    )]
    pub http_port: Option<i64>,
    /// HTTPS port; 0 picks a free one, -1 disables HTTPS [default: -1]
    #[arg(
        long = "https-port",
        env = "CALLBOARD_HTTPS_PORT",
        allow_negative_numbers = true,
        value_name = "PORT"
    )]
    pub https_port: Option<i64>,
    /// DNS port; 0 picks a free one, -1 disables DNS [default: 8600]
    #[arg(
        long = "dns-port",
        env = "CALLBOARD_DNS_PORT",
        allow_negative_numbers = true,
        value_name = "PORT"
    )]
    pub dns_port: Option<i64>,
    /// Port for gRPC applications and Envoy (xDS); 0 picks a free one, -1 disables it [default:
    /// -1; with -dev 8502]
    #[arg(long = "grpc-port", allow_negative_numbers = true, value_name = "PORT")]
    pub grpc_port: Option<i64>,
    /// Port for xDS with TLS [default: -1]
    #[arg(
        long = "grpc-tls-port",
        allow_negative_numbers = true,
        value_name = "PORT"
    )]
    pub grpc_tls_port: Option<i64>,
    /// Port for other control nodes [default: 8300]
    #[arg(long = "server-port", value_name = "PORT")]
    pub server_port: Option<i64>,
    /// Gossip port [default: 8301]
    #[arg(long = "serf-lan-port", value_name = "PORT")]
    pub serf_lan_port: Option<i64>,
    /// Port for links from other datacenters [default: 8302]
    #[arg(
        long = "serf-wan-port",
        allow_negative_numbers = true,
        value_name = "PORT"
    )]
    pub serf_wan_port: Option<i64>,
    /// Address of the port for other datacenters [default: as -bind]
    #[arg(long = "serf-wan-bind", value_name = "ADDRESS")]
    pub serf_wan_bind: Option<String>,
    /// Longest pause between two attempts to join another datacenter [default: 30s]
    #[arg(long = "retry-interval-wan", value_name = "DURATION")]
    pub retry_interval_wan: Option<String>,
    /// Address of a server in another datacenter; may be repeated
    #[arg(long = "retry-join-wan", value_name = "ADDRESS")]
    pub retry_join_wan: Vec<String>,
    /// The same as -retry-join-wan
    #[arg(long = "join-wan", value_name = "ADDRESS")]
    pub join_wan: Vec<String>,
    /// Address of a node to join at start, for example 10.0.0.5; may be repeated
    #[arg(long, value_name = "ADDRESS")]
    pub join: Vec<String>,
    /// Address of a node to join, retried until it responds; may be repeated
    #[arg(long = "retry-join", value_name = "ADDRESS")]
    pub retry_join: Vec<String>,
    /// Longest pause between two attempts of -retry-join, for example 10s [default: 30s]
    #[arg(long = "retry-interval", value_name = "DURATION")]
    pub retry_interval: Option<String>,
    /// Attempts of -retry-join before the node stops; 0 retries for ever
    #[arg(long = "retry-max", value_name = "COUNT")]
    pub retry_max: Option<u64>,
    /// Rejoin the cluster after having left it
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub rejoin: Option<bool>,
    /// DNS server for other domains, for example 10.0.0.2:53; may be repeated
    #[arg(long, value_name = "ADDRESS")]
    pub recursor: Vec<String>,
    /// Allow checks to run scripts
    #[arg(
        long = "enable-script-checks",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub enable_script_checks: Option<bool>,
    /// Allow checks in configuration files to run scripts
    #[arg(
        long = "enable-local-script-checks",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub enable_local_script_checks: Option<bool>,
    /// Largest stored check output, in bytes [default: 4096]
    #[arg(
        long = "check_output_max_size",
        alias = "check-output-max-size",
        value_name = "BYTES"
    )]
    pub check_output_max_size: Option<u64>,
    /// Gossip encryption key, as `callboard keygen` prints it
    #[arg(long, value_name = "KEY")]
    pub encrypt: Option<EncryptKey>,
    /// Trust the network: let other nodes connect without a gossip key or certificate
    #[arg(
        long,
        env = "CALLBOARD_INSECURE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL",
        value_parser = switch
    )]
    pub insecure: Option<bool>,
    /// Keep the gossip keyring in memory only
    #[arg(
        long = "disable-keyring-file",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub disable_keyring_file: Option<bool>,
    /// Serve the web console (enabled by default)
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub ui: Option<bool>,
    /// Wait time of blocking queries that set none, for example 60s [default: 300s]
    #[arg(long = "default-query-time", value_name = "DURATION")]
    pub default_query_time: Option<String>,
    /// Longest wait time of a blocking query, for example 10m [default: 600s]
    #[arg(long = "max-query-time", value_name = "DURATION")]
    pub max_query_time: Option<String>,
    /// Run as a server that never votes
    #[arg(
        long = "read-replica",
        alias = "non-voting-server",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    pub read_replica: Option<bool>,
    /// Network that may send requests other than GET, for example 10.0.0.0/8; may be repeated
    /// [default: all]
    #[arg(long = "allow-write-http-from", value_name = "CIDR")]
    pub allow_write_http_from: Vec<String>,
    /// Accepted for compatibility and ignored
    #[command(flatten)]
    pub unneeded: UnneededFlags,
}

/// Flags that are accepted and ignored, like their keys in a file.
#[derive(Debug, Clone, Default, Args)]
#[command(rename_all = "kebab-case")]
pub struct UnneededFlags {
    /// Ignored: links are retried without end
    #[arg(long = "retry-max-wan", hide = true)]
    retry_max_wan: Option<i64>,
    /// Ignored: mesh gateways are not supported
    #[arg(long = "primary-gateway", hide = true)]
    primary_gateway: Vec<String>,
    /// Ignored: the node id is always random
    #[arg(
        long = "disable-host-node-id",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        hide = true
    )]
    disable_host_node_id: Option<bool>,
    /// Also send the log to syslog
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    syslog: Option<bool>,
    /// Ignored: the console is built in
    #[arg(long = "ui-dir", hide = true)]
    ui_dir: Option<String>,
    /// Ignored: the console is served under /ui/
    #[arg(long = "ui-content-path", hide = true)]
    ui_content_path: Option<String>,
    /// Ignored: there is only one protocol version
    #[arg(long, hide = true)]
    protocol: Option<i64>,
    /// Ignored: it tunes Consul's log store, which is not used
    #[arg(long = "raft-protocol", hide = true)]
    raft_protocol: Option<i64>,
    /// Ignored: a feature of Consul Enterprise
    #[arg(long, hide = true)]
    segment: Option<String>,
}

/// Parses a switch that may come from the environment, where an empty value means off.
fn switch(text: &str) -> Result<bool, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" | "" => Ok(false),
        _ => Err("accepted: true, false"),
    }
}

/// An encryption key on the command line; never printed.
#[derive(Clone)]
pub struct EncryptKey(String);

impl std::str::FromStr for EncryptKey {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<EncryptKey, Self::Err> {
        Ok(EncryptKey(text.to_owned()))
    }
}

impl std::fmt::Debug for EncryptKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<hidden>")
    }
}

impl AgentFlags {
    /// Whether development mode is set.
    pub(super) fn is_dev(&self) -> bool {
        self.dev.unwrap_or(false)
    }

    /// Converts the command-line flags to the JSON that a configuration file with the same settings
    /// would have, so that they can be merged with the files.
    ///
    /// # Errors
    /// If a metadata pair has no colon.
    pub(super) fn tree(&self) -> Result<Value, crate::config::error::ConfigError> {
        let mut meta = Map::new();
        for pair in &self.node_meta {
            let split = pair.split_once(':').or_else(|| pair.split_once('='));
            let (key, value) = split.ok_or_else(|| {
                crate::config::error::invalid("node_meta", format!("{pair:?} is not key:value"))
            })?;
            meta.insert(key.to_owned(), json!(value));
        }

        // Flags that were not given are null, which sets nothing.
        let mut tree = json!({
            "server": self.server,
            "bootstrap": self.bootstrap,
            "bootstrap_expect": self.bootstrap_expect,
            "node_name": self.node,
            "node_id": self.node_id,
            "node_meta": meta,
            "datacenter": self.datacenter,
            "domain": self.domain,
            "alt_domain": self.alt_domain,
            "bind_addr": self.bind,
            "advertise_addr": self.advertise,
            "advertise_addr_wan": self.advertise_wan,
            "start_join_wan": self.join_wan,
            "retry_join_wan": self.retry_join_wan,
            "retry_interval_wan": self.retry_interval_wan,
            "serf_wan": self.serf_wan_bind,
            "serf_lan": self.serf_lan_bind,
            "client_addr": self.client,
            "data_dir": self.data_dir,
            "pid_file": self.pid_file,
            "ports": {
                "http": self.http_port,
                "https": self.https_port,
                "dns": self.dns_port,
                "server": self.server_port,
                "serf_lan": self.serf_lan_port,
                "serf_wan": self.serf_wan_port,
                "grpc": self.grpc_port,
                "grpc_tls": self.grpc_tls_port,
            },
            "start_join": self.join,
            "retry_join": self.retry_join,
            "retry_interval": self.retry_interval,
            "retry_max": self.retry_max,
            "rejoin_after_leave": self.rejoin,
            "recursors": self.recursor,
            "encrypt": self.encrypt.as_ref().map(|key| &key.0),
            "insecure": self.insecure,
            "disable_keyring_file": self.disable_keyring_file,
            "read_replica": self.read_replica,
        });

        merge(&mut tree, self.tree_of_the_agent());
        merge(&mut tree, self.unneeded.tree());
        Ok(tree)
    }

    /// Settings that concern only this process.
    fn tree_of_the_agent(&self) -> Value {
        json!({
            "auto_reload_config": self.auto_reload_config,
            "log_level": self.log_level,
            "log_json": self.log_json,
            "log_file": self.log_file,
            "log_rotate_bytes": self.log_rotate_bytes,
            "log_rotate_duration": self.log_rotate_duration,
            "log_rotate_max_files": self.log_rotate_max_files,
            "enable_script_checks": self.enable_script_checks,
            "enable_local_script_checks": self.enable_local_script_checks,
            "check_output_max_size": self.check_output_max_size,
            "ui_config": {"enabled": self.ui},
            "default_query_time": self.default_query_time,
            "max_query_time": self.max_query_time,
            "http_config": {"allow_write_http_from": self.allow_write_http_from},
        })
    }
}

impl UnneededFlags {
    fn tree(&self) -> Value {
        json!({
            "retry_max_wan": self.retry_max_wan,
            "primary_gateways": some(&self.primary_gateway),
            "disable_host_node_id": self.disable_host_node_id,
            "enable_syslog": self.syslog,
            "ui_dir": self.ui_dir,
            "ui_content_path": self.ui_content_path,
            "protocol": self.protocol,
            "raft_protocol": self.raft_protocol,
            "segment": self.segment,
        })
    }
}

/// `None` for an empty list, which sets nothing.
fn some(list: &[String]) -> Option<&[String]> {
    (!list.is_empty()).then_some(list)
}
