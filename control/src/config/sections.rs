//! The keys of the sections of a configuration file (`acl`, `ports`, `tls`, …), with Consul's
//! names.
//!
//! Keys under `unneeded` are accepted and ignored; the reason is logged once at start.

use std::collections::BTreeMap;
use std::path::PathBuf;

use callboard_proto::duration::GoDuration;
use serde_json::Value;

use super::schema::keys;

pub(super) const RETIRED: &str = "Consul has retired it";
const CACHE: &str =
    "permissions follow every change of the registry and are never cached for a time";

keys! {
    pub(super) struct AclKeys {
        /// Turns access control on. Default: `false`.
        pub(super) enabled: Option<bool>,
        /// `allow` or `deny`, for requests that no rule matches. Needed with `enabled`, except with
        /// `-dev`, where it is `allow`.
        pub(super) default_policy: Option<String>,
        /// `allow`, `deny`, `extend-cache` or `async-cache`; checked, but without effect.
        pub(super) down_policy: Option<String>,
        /// Stores the tokens of `acl set-agent-token` in the data directory. Default: `true`.
        pub(super) enable_token_persistence: Option<bool>,
        /// Requires the permission `list` to list keys. Default: `false`.
        pub(super) enable_key_list_policy: Option<bool>,
        /// Stores only the hashes of secrets. Default: the cluster's present mode.
        pub(super) hide_secrets: Option<bool>,
        /// The secrets of the tokens that this node uses.
        pub(super) tokens: TokenKeys,
        /// Files that replace the secrets in `tokens`. A changed file takes effect within a second.
        pub(super) token_files: TokenFileKeys,
    }
    unneeded {
        disabled_ttl: RETIRED,
        token_ttl: CACHE,
        policy_ttl: CACHE,
        role_ttl: CACHE,
        enable_token_replication: "tokens are always replicated",
        msp_disable_bootstrap: "a feature of Consul Enterprise",
    }
}

keys! {
    pub(super) struct TokenFileKeys {
        /// The file for `acl.tokens.agent`.
        pub(super) agent: Option<PathBuf>,
        /// The file for `acl.tokens.agent_recovery`.
        pub(super) agent_recovery: Option<PathBuf>,
        /// The file for `acl.tokens.default`.
        pub(super) default: Option<PathBuf>,
        /// The file for `acl.tokens.replication`.
        pub(super) replication: Option<PathBuf>,
        /// The file for `acl.tokens.config_file_service_registration`.
        pub(super) config_file_service_registration: Option<PathBuf>,
        /// The file for `acl.tokens.dns`.
        pub(super) dns: Option<PathBuf>,
    }
}

keys! {
    pub(super) struct TokenKeys {
        /// A token that may do everything, created with the cluster and when the value changes.
        pub(super) initial_management: Option<String>,
        /// An older name of `initial_management`.
        pub(super) master: Option<String>,
        /// For the agent's own requests.
        pub(super) agent: Option<String>,
        /// Gives access to this agent while no server responds.
        pub(super) agent_recovery: Option<String>,
        /// An older name of `agent_recovery`.
        pub(super) agent_master: Option<String>,
        /// For requests without a token.
        pub(super) default: Option<String>,
        /// The token with which a server replicates the primary datacenter. It needs `acl =
        /// "write"`.
        pub(super) replication: Option<String>,
        /// For services and checks in configuration files.
        pub(super) config_file_service_registration: Option<String>,
        /// For DNS queries.
        pub(super) dns: Option<String>,
    }
    unneeded {
        managed_service_provider: "a feature of Consul Enterprise",
    }
}

keys! {
    pub(super) struct AutopilotKeys {
        /// Removes failed servers from the voters while there are more than expected. Default:
        /// `true`.
        pub(super) cleanup_dead_servers: Option<bool>,
        /// The longest time without contact to the leader for a healthy server. Default: `"200ms"`.
        pub(super) last_contact_threshold: Option<GoDuration>,
        /// The maximum number of log entries that a healthy server may be behind. Default: `250`.
        pub(super) max_trailing_logs: Option<u64>,
        /// The number of voters below which none is removed. Default: `0`.
        pub(super) min_quorum: Option<u64>,
        /// How long a new server must be healthy before it votes. Default: `"10s"`.
        pub(super) server_stabilization_time: Option<GoDuration>,
    }
    unneeded {
        redundancy_zone_tag: "a feature of Consul Enterprise",
        disable_upgrade_migration: "a feature of Consul Enterprise",
        upgrade_version_tag: "a feature of Consul Enterprise",
    }
}

keys! {
    pub(super) struct PerformanceKeys {
        /// A factor from 1 to 10 for election timeouts, for slow networks and disks. Default: `1`.
        pub(super) raft_multiplier: Option<u64>,
        /// How long a request waits for a leader. Default: `"7s"`.
        pub(super) rpc_hold_timeout: Option<GoDuration>,
    }
    unneeded {
        enable_xds_load_balancing: "xDS streams stay at the server that accepted them",
        leave_drain_time: "a leaving node stops as soon as the cluster knows and open requests have completed",
        grpc_keepalive_interval: "gRPC connections are checked every 30s",
        grpc_keepalive_timeout: "gRPC connections are checked every 30s",
    }
}

keys! {
    pub(super) struct ConnectKeys {
        /// Issues certificates to services. Default: `true`.
        pub(super) enabled: Option<bool>,
        /// Only the built-in CA is accepted. Default: `"consul"`.
        pub(super) ca_provider: Option<String>,
        /// The initial settings of the CA, as in `/v1/connect/ca/configuration`.
        pub(super) ca_config: Option<Value>,
    }
    unneeded {
        enable_mesh_gateway_wan_federation: "mesh gateways are not supported",
        proxy: RETIRED,
        proxy_defaults: RETIRED,
        enable_serverless_plugin: "a feature of Consul Enterprise",
        virtual_ip_cidr_v4: "virtual addresses are taken from 240.0.0.0/4",
        virtual_ip_cidr_v6: "virtual addresses are taken from 240.0.0.0/4",
    }
}

keys! {
    /// The console.
    pub(super) struct UiKeys {
        /// Serves the console under `/ui/`. Default: `true`.
        pub(super) enabled: Option<bool>,
    }
    unneeded {
        dir: "the console is built in",
        content_path: "the console is served under /ui/",
        metrics_provider: "the console shows this node's metrics",
        metrics_provider_files: "the console shows this node's metrics",
        metrics_provider_options_json: "the console shows this node's metrics",
        metrics_proxy: "the console shows this node's metrics",
        dashboard_url_templates: "the console has no dashboard links",
    }
}

keys! {
    /// Config entries that are created if none has their name.
    pub(super) struct EntryKeys {
        /// Entries that are created unless one has their kind and name.
        pub(super) bootstrap: Vec<Value>,
    }
}

const NO_RPC: &str = "clients use HTTP; set limits.request_limits";

keys! {
    pub(super) struct LimitKeys {
        /// The maximum number of HTTP connections of one address; 0 is unlimited. Default: `200`.
        pub(super) http_max_conns_per_client: Option<u64>,
        /// The maximum number of connections of one address to `ports.server`; 0 is unlimited.
        /// Default: `1024`.
        pub(super) rpc_max_conns_per_client: Option<u64>,
        /// The largest value of a key in bytes, at most 2 MiB. Default: `524288`.
        pub(super) kv_max_value_size: Option<u64>,
        /// The quota of the registry in bytes, at most 32 GiB; at it, the leader refuses writes
        /// that add data. Default: `2147483648`.
        pub(super) registry_max_size: Option<u64>,
        /// The largest transaction in bytes, at most 2 MiB. Default: `524288`.
        pub(super) txn_max_req_len: Option<u64>,
        /// Limits for the rate of requests.
        pub(super) request_limits: RequestKeys,
    }
    unneeded {
        https_handshake_timeout: "the timeout cannot be changed",
        rpc_client_timeout: NO_RPC,
        rpc_handshake_timeout: NO_RPC,
        rpc_max_burst: NO_RPC,
        rpc_rate: NO_RPC,
    }
}

keys! {
    pub(super) struct RequestKeys {
        /// `disabled`; `permissive` logs requests beyond the limits, `enforcing` rejects them
        /// with 429. Default: `"disabled"`.
        pub(super) mode: Option<String>,
        /// Reads per second; -1 is unlimited. Default: `-1`.
        pub(super) read_rate: Option<f64>,
        /// Writes per second; -1 is unlimited. Default: `-1`.
        pub(super) write_rate: Option<f64>,
    }
}

keys! {
    pub(super) struct HttpKeys {
        /// Headers of every response.
        pub(super) response_headers: BTreeMap<String, String>,
        /// Prefixes of paths that are rejected with 403.
        pub(super) block_endpoints: Vec<String>,
        /// The networks that may write, such as `10.0.0.0/8`. Default: all.
        pub(super) allow_write_http_from: Vec<String>,
        /// Further host names by which browsers may use a node that needs no token.
        pub(super) allowed_hosts: Vec<String>,
        /// The largest headers of a request in bytes, at most 4 MiB. Default: `409600`.
        pub(super) max_header_bytes: Option<u64>,
    }
    unneeded {
        idle_timeout: "the timeout cannot be changed",
        read_header_timeout: "the timeout cannot be changed",
        read_timeout: "the timeout cannot be changed",
        write_timeout: "the timeout cannot be changed",
        use_cache: "responses are reused only while no server responds",
    }
}

const NO_EXPOSE: &str = "checks connect to a service directly, not through its proxy";

keys! {
    pub(super) struct AddressKeys {
        /// The addresses of DNS.
        pub(super) dns: Option<String>,
        /// The addresses of HTTP; `unix:///PATH` is a Unix socket.
        pub(super) http: Option<String>,
        /// The addresses of HTTPS.
        pub(super) https: Option<String>,
        /// The addresses of xDS.
        pub(super) grpc: Option<String>,
        /// The addresses of xDS with TLS.
        pub(super) grpc_tls: Option<String>,
    }
}

keys! {
    pub(super) struct PortKeys {
        /// The API and the console. Default: `8500`.
        pub(super) http: Option<i64>,
        /// The API and the console with TLS. Default: `-1`.
        pub(super) https: Option<i64>,
        /// DNS over UDP and TCP. Default: `8600`.
        pub(super) dns: Option<i64>,
        /// Consensus and requests between nodes. Default: `8300`.
        pub(super) server: Option<i64>,
        /// Gossip. Default: `8301`.
        pub(super) serf_lan: Option<i64>,
        /// Links from other datacenters, on servers; TCP only. Default: `8302`, but closed on a
        /// server that has run without links.
        pub(super) serf_wan: Option<i64>,
        /// The first port for a `sidecar_service` that names none. Default: `21000`.
        pub(super) sidecar_min_port: Option<i64>,
        /// The last such port. Default: `21255`.
        pub(super) sidecar_max_port: Option<i64>,
        /// xDS for gRPC applications and Envoy; 8502 with `-dev`. Default: `-1`.
        pub(super) grpc: Option<i64>,
        /// xDS with TLS. Default: `-1`.
        pub(super) grpc_tls: Option<i64>,
    }
    unneeded {
        proxy_min_port: RETIRED,
        proxy_max_port: RETIRED,
        rpc: RETIRED,
        expose_min_port: NO_EXPOSE,
        expose_max_port: NO_EXPOSE,
    }
}

keys! {
    pub(super) struct SocketKeys {
        /// The name or id of the owner.
        pub(super) user: Option<String>,
        /// The name or id of the group.
        pub(super) group: Option<String>,
        /// The permissions in octal, such as `"0660"`.
        pub(super) mode: Option<String>,
    }
}

const NO_CIRCONUS: &str =
    "metrics are not sent to Circonus; set statsd_address, dogstatsd_addr or statsite_address";

keys! {
    pub(super) struct TelemetryKeys {
        /// `"0s"` turns `/v1/agent/metrics?format=prometheus` off. Default: `"60s"`.
        pub(super) prometheus_retention_time: Option<GoDuration>,
        /// Leaves the node name out of the names of gauges. Default: `false`.
        pub(super) disable_hostname: Option<bool>,
        /// The prefix of all names. Default: `"consul"`.
        pub(super) metrics_prefix: Option<String>,
        /// A statsd server that gets the metrics by UDP.
        pub(super) statsd_address: Option<String>,
        /// A DogStatsD server that gets the metrics.
        pub(super) dogstatsd_addr: Option<String>,
        /// Tags of all metrics for DogStatsD.
        pub(super) dogstatsd_tags: Vec<String>,
        /// A statsite server that gets the metrics by TCP.
        pub(super) statsite_address: Option<String>,
    }
    unneeded {
        circonus_api_app: NO_CIRCONUS,
        circonus_api_token: NO_CIRCONUS,
        circonus_api_url: NO_CIRCONUS,
        circonus_broker_id: NO_CIRCONUS,
        circonus_broker_select_tag: NO_CIRCONUS,
        circonus_check_display_name: NO_CIRCONUS,
        circonus_check_force_metric_activation: NO_CIRCONUS,
        circonus_check_id: NO_CIRCONUS,
        circonus_check_instance_id: NO_CIRCONUS,
        circonus_check_search_tag: NO_CIRCONUS,
        circonus_check_tags: NO_CIRCONUS,
        circonus_submission_interval: NO_CIRCONUS,
        circonus_submission_url: NO_CIRCONUS,
        disable_per_tenancy_usage_metrics: "there is only one tenant",
        enable_host_metrics: "use /v1/agent/host",
        filter_default: "every metric is shown",
        prefix_filter: "every metric is shown",
        retry_failed_connection: "a failed connection is always retried",
    }
}

keys! {
    pub(super) struct TlsKeys {
        /// The settings of all interfaces.
        pub(super) defaults: InterfaceKeys,
        /// The keys of `defaults`, for `ports.https` only.
        pub(super) https: InterfaceKeys,
        /// The keys of `defaults`, for `ports.server` only.
        pub(super) internal_rpc: InterfaceKeys,
        /// The keys of `defaults`, for `ports.grpc_tls` only.
        pub(super) grpc: InterfaceKeys,
        /// Another place for `enable_agent_tls_for_checks`.
        pub(super) enable_agent_tls_for_checks: Option<bool>,
    }
}

keys! {
    pub(super) struct InterfaceKeys {
        /// A PEM file with trusted CAs.
        pub(super) ca_file: Option<PathBuf>,
        /// A directory with such files.
        pub(super) ca_path: Option<PathBuf>,
        /// The certificate of this node, PEM.
        pub(super) cert_file: Option<PathBuf>,
        /// Its private key, PEM.
        pub(super) key_file: Option<PathBuf>,
        /// `TLSv1_2` or `TLSv1_3`. Default: `"TLSv1_2"`.
        pub(super) tls_min_version: Option<String>,
        /// Requires a certificate from callers. Default: only between nodes that have certificates.
        pub(super) verify_incoming: Option<bool>,
        /// Verifies the certificate of a node that is called. Default: `false`.
        pub(super) verify_outgoing: Option<bool>,
        /// Also requires the name `server.DATACENTER.DOMAIN` from servers. Default: `false`.
        pub(super) verify_server_hostname: Option<bool>,
        /// Another name to require from servers.
        pub(super) server_name: Option<String>,
        /// Serves `ports.grpc_tls` with the certificate of `auto_encrypt`. Default: `false`.
        pub(super) use_auto_cert: Option<bool>,
    }
    unneeded {
        tls_cipher_suites: "only strong cipher suites are offered",
    }
}

keys! {
    pub(super) struct AutoEncryptKeys {
        /// On a server: issues certificates to client agents. Default: `false`.
        pub(super) allow_tls: Option<bool>,
        /// On a client agent: gets its certificate from the servers. Default: `false`.
        pub(super) tls: Option<bool>,
        /// DNS names of that certificate, in addition to `localhost`.
        pub(super) dns_san: Vec<String>,
        /// Its addresses, in addition to those of loopback.
        pub(super) ip_san: Vec<String>,
    }
}

keys! {
    pub(super) struct HistoryKeys {
        /// Keeps versions; `false` also deletes those that exist. Default: `true`.
        pub(super) enabled: Option<bool>,
        /// The number of versions of one key or entry, with the current one, from 2 to 1,000.
        /// Default: `20`.
        pub(super) max_versions: Option<usize>,
        /// How long a version is kept after it was replaced. Default: `"720h"`.
        pub(super) max_age: Option<GoDuration>,
        /// The size of all versions in bytes, at most 1 GiB. Default: `33554432`.
        pub(super) max_size: Option<u64>,
    }
}

keys! {
    pub(super) struct AuditLogKeys {
        /// The file. Setting it turns the audit log on.
        pub(super) path: Option<PathBuf>,
        /// The size at which the file is rotated; 0 never rotates it. Default: `104857600`.
        pub(super) rotate_bytes: Option<u64>,
        /// The number of rotated files to keep; 0 keeps all. Default: `10`.
        pub(super) rotate_max_files: Option<usize>,
        /// Also log heartbeats, session renewals, coordinates and traffic summaries. Default:
        /// `false`.
        pub(super) heartbeats: Option<bool>,
    }
}

keys! {
    pub(super) struct SnapshotKeys {
        /// The directory; `""` turns the snapshots off. Default: `snapshots` in the data directory.
        pub(super) directory: Option<PathBuf>,
        /// The time between two snapshots. Default: `"1h"`.
        pub(super) interval: Option<GoDuration>,
        /// The number of snapshots to keep; 0 keeps all. Default: `24`.
        pub(super) retain: Option<usize>,
    }
}
