//! The keys of a configuration file, with Consul's names. Sections are in `sections`.
//!
//! Keys under `unneeded` are accepted and ignored; the reason is logged once at start. Other
//! unknown keys are errors.

use std::collections::BTreeMap;
use std::path::PathBuf;

use callboard_proto::duration::GoDuration;
use serde_json::Value;

use super::dns::DnsConfig;
use super::schema::keys;
use super::sections::{
    AclKeys, AddressKeys, AuditLogKeys, AutoEncryptKeys, AutopilotKeys, ConnectKeys, EntryKeys,
    HistoryKeys, HttpKeys, LimitKeys, PerformanceKeys, PortKeys, RETIRED, SnapshotKeys, SocketKeys,
    TelemetryKeys, TlsKeys, UiKeys,
};

const NO_MESH_GATEWAYS: &str = "mesh gateways are not supported";
const OWN_LOG: &str = "it tunes Consul's log store, which is not used";
const OWN_GOSSIP: &str = "gossip timing cannot be changed";
const COMMERCIAL: &str = "a feature of Consul Enterprise";
const INTERNAL: &str = "it tunes internals of Consul";
const OWN_BUILD: &str = "the binary states its own version";
const NO_CALL_HOME: &str = "no data is reported to any service";

keys! {
    /// One configuration file, or all files merged.
    pub(super) struct FileConfig {
        // Identity.
        /// The name of this node, unique in the cluster. Default: the host name.
        pub(super) node_name: Option<String>,
        /// The UUID of this node. Default: random, kept in the data directory.
        pub(super) node_id: Option<String>,
        /// Metadata of this node, such as its `zone`.
        pub(super) node_meta: BTreeMap<String, String>,
        /// The name of the datacenter, the same on all nodes. Default: `"dc1"`.
        pub(super) datacenter: Option<String>,
        /// The datacenter whose policies, global tokens, config entries and roots this one
        /// replicates, until a promotion. Default: as `datacenter`.
        pub(super) primary_datacenter: Option<String>,
        /// The domain of DNS names. Default: `"consul"`.
        pub(super) domain: Option<String>,
        /// A second domain with the same names.
        pub(super) alt_domain: Option<String>,
        /// The directory for the state of this node; required without `-dev`.
        pub(super) data_dir: Option<PathBuf>,
        /// A file that gets the process id.
        pub(super) pid_file: Option<PathBuf>,
        // Addresses and ports.
        /// The address of the ports for other nodes, or a template such as `{{ GetPrivateIP }}`.
        /// Default: `"0.0.0.0"`.
        pub(super) bind_addr: Option<String>,
        /// The address by which other nodes reach this one. Default: `bind_addr`, or the private
        /// address of the host.
        pub(super) advertise_addr: Option<String>,
        /// The tagged address `lan_ipv4` of this node.
        pub(super) advertise_addr_ipv4: Option<String>,
        /// The tagged address `lan_ipv6` of this node.
        pub(super) advertise_addr_ipv6: Option<String>,
        /// Further tagged addresses of this node.
        pub(super) tagged_addresses: BTreeMap<String, String>,
        /// The address by which other datacenters reach this node, and its tagged address `wan`.
        /// Default: the advertised address.
        pub(super) advertise_addr_wan: Option<String>,
        /// The tagged address `wan_ipv4` of this node.
        pub(super) advertise_addr_wan_ipv4: Option<String>,
        /// The tagged address `wan_ipv6` of this node.
        pub(super) advertise_addr_wan_ipv6: Option<String>,
        /// The addresses of HTTP, DNS and gRPC, separated by spaces. Default: `"127.0.0.1"`.
        pub(super) client_addr: Option<String>,
        /// The address of the gossip port. Default: as `bind_addr`.
        pub(super) serf_lan: Option<String>,
        /// The networks from which gossip is accepted. Default: all.
        pub(super) serf_lan_allowed_cidrs: Vec<String>,
        /// Must be empty. Restrict `ports.serf_wan` with a firewall instead.
        pub(super) serf_wan_allowed_cidrs: Vec<String>,
        /// The address of the port for other datacenters. Default: as `bind_addr`.
        pub(super) serf_wan: Option<String>,
        /// Addresses that replace `client_addr` for one interface.
        pub(super) addresses: AddressKeys,
        /// The ports. 0 picks a free one, and -1 turns a port for clients off.
        pub(super) ports: PortKeys,
        /// Owner and permissions of the Unix sockets in `addresses`.
        pub(super) unix_sockets: SocketKeys,
        /// Whether clients of this node get nodes and instances of other datacenters with their
        /// tagged addresses `wan`. Default: `false`.
        pub(super) translate_wan_addrs: Option<bool>,
        // Logging.
        /// `trace`, `debug`, `info`, `warn` or `err`; the variable `CALLBOARD_LOG` sets levels by
        /// target instead. Default: `"info"`.
        pub(super) log_level: Option<String>,
        /// Writes the log as lines of JSON. Default: `false`.
        pub(super) log_json: Option<bool>,
        /// A file or directory that gets the log in addition to standard error.
        pub(super) log_file: Option<PathBuf>,
        /// The size at which the log file is rotated; 0 is unlimited. Default: `0`.
        pub(super) log_rotate_bytes: Option<u64>,
        /// The age at which the log file is rotated. Default: `"24h"`.
        pub(super) log_rotate_duration: Option<GoDuration>,
        /// The number of rotated files to keep; 0 keeps all, -1 none. Default: `0`.
        pub(super) log_rotate_max_files: Option<i64>,
        /// Also sends the log to syslog. Default: `false`.
        pub(super) enable_syslog: Option<bool>,
        /// The facility of those messages. Default: `"LOCAL0"`.
        pub(super) syslog_facility: Option<String>,
        /// The datagram socket of the syslog daemon. Default: `"/dev/log"`.
        pub(super) syslog_socket: Option<PathBuf>,
        // DNS.
        /// The addresses of DNS servers for names outside the domain.
        pub(super) recursors: Vec<String>,
        /// The responses of the DNS server.
        pub(super) dns_config: DnsConfig,
        // Blocking queries.
        /// The wait of a blocking query that sets none. Default: `"5m"`.
        pub(super) default_query_time: Option<GoDuration>,
        /// The longest wait of a blocking query, at most 24h. Default: `"10m"`.
        pub(super) max_query_time: Option<GoDuration>,
        // Checks and services.
        /// Allows checks that run a program, also those registered over HTTP. Default: `false`.
        pub(super) enable_script_checks: Option<bool>,
        /// Allows checks that run a program, only from configuration files. Default: `false`.
        pub(super) enable_local_script_checks: Option<bool>,
        /// Checks also trust the CAs of `tls.internal_rpc`, and present its certificate. Default:
        /// `false`.
        pub(super) enable_agent_tls_for_checks: Option<bool>,
        /// Refuses the commands of `callboard exec`. Default: `true`.
        pub(super) disable_remote_exec: Option<bool>,
        /// How long a new output of a check with the same status may wait to be written. Default:
        /// `"5m"`.
        pub(super) check_update_interval: Option<GoDuration>,
        /// The bytes of a check's output that are kept, at most 4096. Default: `4096`.
        pub(super) check_output_max_size: Option<u64>,
        /// Keeps no output of checks. Default: `false`.
        pub(super) discard_check_output: Option<bool>,
        /// The shortest TTL that a session may have. Default: `"10s"`.
        pub(super) session_ttl_min: Option<GoDuration>,
        /// A service to register, with the fields of `/v1/agent/service/register`; may be repeated.
        pub(super) service: Vec<Value>,
        /// Several services to register.
        pub(super) services: Vec<Value>,
        /// A check to register, with the fields of `/v1/agent/check/register`; may be repeated.
        pub(super) check: Vec<Value>,
        /// Several checks to register.
        pub(super) checks: Vec<Value>,
        /// [Programs to run and URLs to call](discovery.md#watches) when something changes.
        pub(super) watches: Vec<Value>,
        /// The config entries of a new cluster.
        pub(super) config_entries: EntryKeys,
        // Cluster.
        /// Makes this node a server, which stores the registry and votes. Default: `false`.
        pub(super) server: Option<bool>,
        /// Starts a cluster with this server alone, unless the members to join have one.
        /// Default: `false`.
        pub(super) bootstrap: Option<bool>,
        /// Starts a cluster once this many servers know each other.
        pub(super) bootstrap_expect: Option<u64>,
        /// Addresses of members to join; the start fails if none responds.
        pub(super) start_join: Vec<String>,
        /// Addresses or DNS names of members to join, tried whenever no leader is known.
        /// `exec=COMMAND` stands for the addresses that a program prints.
        pub(super) retry_join: Vec<String>,
        /// The longest pause between two attempts to join. Default: `"30s"`.
        pub(super) retry_interval: Option<GoDuration>,
        /// Addresses or DNS names of servers in other datacenters, tried whenever their datacenter
        /// has no link. `exec=COMMAND` is accepted too.
        pub(super) retry_join_wan: Vec<String>,
        /// The same as `retry_join_wan`.
        pub(super) start_join_wan: Vec<String>,
        /// The longest pause between two attempts to join another datacenter. Default: `"30s"`.
        pub(super) retry_interval_wan: Option<GoDuration>,
        /// The number of attempts after which the node stops; 0 is unlimited. Default: `0`.
        pub(super) retry_max: Option<u64>,
        /// Turns off the estimates of round trip times. Default: `false`.
        pub(super) disable_coordinates: Option<bool>,
        /// The time after which a failed node is removed, at least 8h. Default: `"72h"`.
        pub(super) reconnect_timeout: Option<GoDuration>,
        /// Leaves the cluster at SIGTERM. Default: false on servers; a client agent leaves unless
        /// it restarts within seconds.
        pub(super) leave_on_terminate: Option<bool>,
        /// Stays a member at SIGINT. Default: false, but true on servers.
        pub(super) skip_leave_on_interrupt: Option<bool>,
        /// An older name of `read_replica`.
        pub(super) non_voting_server: Option<bool>,
        /// Keeps a copy of the registry and responds to reads, but never votes. Default: `false`.
        pub(super) read_replica: Option<bool>,
        /// The gossip key, as `callboard keygen` prints it. Without TLS, it also secures the other
        /// ports between nodes.
        pub(super) encrypt: Option<String>,
        /// Trusts the network: other nodes may connect without a gossip key or certificate.
        /// Default: `false`.
        pub(super) insecure: Option<bool>,
        /// With a key, refuses gossip that is not encrypted. Default: `true`.
        pub(super) encrypt_verify_incoming: Option<bool>,
        /// With a key, encrypts the gossip that this node sends. Default: `true`.
        pub(super) encrypt_verify_outgoing: Option<bool>,
        /// Keeps gossip keys in memory only. Default: `false`.
        pub(super) disable_keyring_file: Option<bool>,
        /// How servers are added, checked and removed.
        pub(super) autopilot: AutopilotKeys,
        /// The timing of consensus.
        pub(super) performance: PerformanceKeys,
        // Access control and TLS.
        /// Access control.
        pub(super) acl: AclKeys,
        /// Certificates, for all interfaces or for each.
        pub(super) tls: TlsKeys,
        /// [Certificates of client agents](security.md#certificates-from-the-servers) that the
        /// servers issue.
        pub(super) auto_encrypt: AutoEncryptKeys,
        /// An older name of `tls.defaults.ca_file`.
        pub(super) ca_file: Option<PathBuf>,
        /// An older name of `tls.defaults.ca_path`.
        pub(super) ca_path: Option<PathBuf>,
        /// An older name of `tls.defaults.cert_file`.
        pub(super) cert_file: Option<PathBuf>,
        /// An older name of `tls.defaults.key_file`.
        pub(super) key_file: Option<PathBuf>,
        /// An older name of `tls.defaults.tls_min_version`.
        pub(super) tls_min_version: Option<String>,
        /// An older name of `tls.defaults.verify_incoming`.
        pub(super) verify_incoming: Option<bool>,
        /// An older name of `tls.https.verify_incoming`.
        pub(super) verify_incoming_https: Option<bool>,
        /// An older name of `tls.internal_rpc.verify_incoming`.
        pub(super) verify_incoming_rpc: Option<bool>,
        /// An older name of `tls.defaults.verify_outgoing`.
        pub(super) verify_outgoing: Option<bool>,
        /// An older name of `tls.defaults.verify_server_hostname`.
        pub(super) verify_server_hostname: Option<bool>,
        /// An older name of `tls.defaults.server_name`.
        pub(super) server_name: Option<String>,
        /// The CA for mutual TLS.
        pub(super) connect: ConnectKeys,
        /// `allow` or `deny`, for calls that no intention matches. Default: as
        /// `acl.default_policy`.
        pub(super) default_intention_policy: Option<String>,
        // History.
        /// Versions of keys and config entries. The leader's settings apply.
        pub(super) history: HistoryKeys,
        /// A log of the writes and refused requests at this node.
        pub(super) audit_log: AuditLogKeys,
        /// Snapshots that this server saves while it leads.
        pub(super) snapshots: SnapshotKeys,
        // Limits.
        /// Limits for clients.
        pub(super) limits: LimitKeys,
        /// The HTTP API.
        pub(super) http_config: HttpKeys,
        /// Accepts paths with control characters. Default: `false`.
        pub(super) disable_http_unprintable_char_filter: Option<bool>,
        /// Metrics in Consul's formats.
        pub(super) telemetry: TelemetryKeys,
        /// An older name of `ui_config.enabled`.
        pub(super) ui: Option<bool>,
        /// The web console.
        pub(super) ui_config: UiKeys,
        /// Reloads the configuration when its files change. Default: `false`.
        pub(super) auto_reload_config: Option<bool>,
    }
    unneeded {
        acl_disabled_ttl: RETIRED,
        acl_enforce_version_8: RETIRED,
        ae_interval: "the agent compares its services with the registry by itself",
        advertise_reconnect_timeout: "reconnect_timeout applies to all nodes",
        atlas_acl_token: RETIRED,
        atlas_endpoint: RETIRED,
        atlas_infrastructure: RETIRED,
        atlas_join: RETIRED,
        atlas_token: RETIRED,
        audit: "use audit_log",
        auto_config: "certificates and tokens are configured in files",
        build_date: OWN_BUILD,
        cache: "responses are reused only while no server responds",
        check_deregister_interval_min: INTERNAL,
        check_reap_interval: INTERNAL,
        cloud: NO_CALL_HOME,
        consul: INTERNAL,
        disable_anonymous_signature: NO_CALL_HOME,
        disable_host_node_id: "the node id is always random",
        disable_kv_key_validation: "the rules for keys cannot be changed",
        disable_update_check: NO_CALL_HOME,
        discovery_max_stale: "clients choose the consistency of each read",
        enable_acl_replication: "tokens are always replicated",
        enable_central_service_config: "config entries are always served",
        enable_debug: "no profiling endpoints are served",
        enable_xds_load_balancing: INTERNAL,
        experiments: "there are no experiments",
        gossip_lan: OWN_GOSSIP,
        gossip_wan: "datacenters do not gossip",
        license_path: COMMERCIAL,
        license_poll_base_time: COMMERCIAL,
        license_poll_max_time: COMMERCIAL,
        license_update_base_time: COMMERCIAL,
        license_update_max_time: COMMERCIAL,
        locality: COMMERCIAL,
        partition: COMMERCIAL,
        peering: "cluster peering is not supported",
        primary_gateways: NO_MESH_GATEWAYS,
        primary_gateways_interval: NO_MESH_GATEWAYS,
        protocol: "there is only one protocol version",
        raft_boltdb: OWN_LOG,
        raft_logstore: OWN_LOG,
        raft_prevote_disabled: OWN_LOG,
        raft_protocol: OWN_LOG,
        raft_snapshot_interval: OWN_LOG,
        raft_snapshot_threshold: OWN_LOG,
        raft_trailing_logs: OWN_LOG,
        reconnect_timeout_wan: "a datacenter stays until force-leave -wan",
        rejoin_after_leave: "use retry_join to join again after leaving",
        reporting: NO_CALL_HOME,
        retry_max_wan: "a server never stops because of another datacenter",
        revision: OWN_BUILD,
        rpc: "blocking queries always use change notifications",
        segment: COMMERCIAL,
        segment_limit: COMMERCIAL,
        segment_name_limit: COMMERCIAL,
        segments: COMMERCIAL,
        server_rejoin_age_max: "a server can rejoin after any time",
        snapshot_agent: "use snapshots",
        sync_coordinate_interval_min: OWN_GOSSIP,
        sync_coordinate_rate_target: OWN_GOSSIP,
        tls_cipher_suites: "only strong cipher suites are offered",
        tls_prefer_server_cipher_suites: "only strong cipher suites are offered",
        ui_content_path: "the console is served under /ui/",
        ui_dir: "the console is built in",
        use_streaming_backend: "blocking queries always use change notifications",
        version: OWN_BUILD,
        version_metadata: OWN_BUILD,
        version_prerelease: OWN_BUILD,
        xds: "xDS has no settings but ports.grpc and ports.grpc_tls",
    }
}
