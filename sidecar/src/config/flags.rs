//! The command line, and the environment variables that replace its flags.
//!
//! Every flag is optional; the file and the defaults supply the rest.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::Parser;

use super::calls::{CallsLayer, EjectionLayer};
use super::edge_flags::EdgeFlags;
use super::inbound::{InboundAddress, InboundLayer};
use super::layer::{Layer, TimeoutsLayer};
use super::log::{LogFormat, LogLayer, LoggedRequests};
use super::service::{InvalidPort, Port, ServiceLayer};
use super::trusted_edge::TrustedEdge;
use super::upstream::{Policy, Protocol, UpstreamConfig};
use super::value::{Listen, Parsed, TextOrTable, Time};
use crate::error::Error;

/// Run next to an application: register it, and provide a local port for each service it calls
#[derive(Debug, Clone, Default, Parser)]
#[command(name = "callboard-sidecar", version, about, max_term_width = 100)]
pub struct Flags {
    /// Settings file (TOML, or JSON if named *.json); flags and environment take precedence
    #[arg(long, value_name = "FILE", env = "CALLBOARD_SIDECAR_CONFIG")]
    pub config: Option<PathBuf>,

    /// Address of a control node, repeatable [env also: CONSUL_HTTP_ADDR] [default:
    /// http://127.0.0.1:8500]
    #[arg(
        long,
        value_name = "URL",
        env = "CALLBOARD_HTTP_ADDR",
        value_delimiter = ','
    )]
    control: Vec<String>,

    /// File with the token for the control node [env also: CALLBOARD_HTTP_TOKEN,
    /// CONSUL_HTTP_TOKEN]
    #[arg(long, value_name = "FILE", env = "CALLBOARD_HTTP_TOKEN_FILE")]
    token_file: Option<PathBuf>,

    /// Obtain the token by a login with this auth method
    #[arg(long, value_name = "NAME", env = "CALLBOARD_SIDECAR_AUTH_METHOD")]
    auth_method: Option<String>,

    /// File with the bearer token for that login [default: the token of the pod's service account]
    #[arg(long, value_name = "FILE", env = "CALLBOARD_SIDECAR_BEARER_TOKEN_FILE")]
    bearer_token_file: Option<PathBuf>,

    /// Datacenter to query
    #[arg(long, value_name = "NAME", env = "CALLBOARD_SIDECAR_DATACENTER")]
    datacenter: Option<String>,

    /// Directory for the last known catalog, used when no control node is available at the start
    #[arg(long, value_name = "DIR", env = "CALLBOARD_SIDECAR_CACHE_DIR")]
    cache_dir: Option<PathBuf>,

    /// Name of the local application; with a port it is registered, without one it only calls
    #[arg(
        long,
        value_name = "NAME",
        env = "CALLBOARD_SIDECAR_SERVICE",
        help_heading = "Local application"
    )]
    service: Option<String>,

    /// Port the application listens on; with `run`, auto passes it a free one in PORT and {port}
    #[arg(
        long,
        value_name = "PORT",
        env = "CALLBOARD_SIDECAR_PORT",
        help_heading = "Local application"
    )]
    port: Option<ApplicationPort>,

    /// Instance id
    #[arg(
        long,
        value_name = "ID",
        env = "CALLBOARD_SIDECAR_ID",
        help_heading = "Local application"
    )]
    id: Option<String>,

    /// Address for callers of the application
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "CALLBOARD_SIDECAR_ADDRESS",
        help_heading = "Local application"
    )]
    address: Option<String>,

    /// Port for callers at that address, if a container engine publishes the port under another number
    #[arg(
        long,
        value_name = "PORT",
        env = "CALLBOARD_SIDECAR_PUBLISHED_PORT",
        help_heading = "Local application"
    )]
    published_port: Option<NonZeroU16>,

    /// Tag, repeatable
    #[arg(
        long = "tag",
        value_name = "TAG",
        env = "CALLBOARD_SIDECAR_TAGS",
        value_delimiter = ',',
        help_heading = "Local application"
    )]
    tags: Vec<String>,

    /// Metadata, repeatable
    #[arg(
        long,
        value_name = "KEY=VALUE",
        env = "CALLBOARD_SIDECAR_META",
        value_delimiter = ',',
        help_heading = "Local application"
    )]
    meta: Vec<String>,

    /// Share of the calls in relation to the other instances [default: 1]
    #[arg(
        long,
        value_name = "NUMBER",
        env = "CALLBOARD_SIDECAR_WEIGHT",
        help_heading = "Local application"
    )]
    weight: Option<u16>,

    /// Path of the application that must respond with a 2xx status, such as /health
    #[arg(
        long,
        value_name = "PATH",
        env = "CALLBOARD_SIDECAR_CHECK_HTTP",
        help_heading = "Local application"
    )]
    check_http: Option<String>,

    /// Path of the application that /live?application probes [default: that of --check-http]
    #[arg(
        long,
        value_name = "PATH",
        env = "CALLBOARD_SIDECAR_LIVE_HTTP",
        help_heading = "Local application"
    )]
    live_http: Option<String>,

    /// Require the application's port to accept connections
    #[arg(long, help_heading = "Local application")]
    check_tcp: bool,

    /// Time between two runs of a check [default: 2s]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_CHECK_INTERVAL",
        help_heading = "Local application"
    )]
    check_interval: Option<Time>,

    /// Time limit of one run of a check [default: 1s]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_CHECK_TIMEOUT",
        help_heading = "Local application"
    )]
    check_timeout: Option<Time>,

    /// Time after which the registration is critical without a heartbeat [default: 10s]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_TTL",
        help_heading = "Local application"
    )]
    ttl: Option<Time>,

    /// Node the application runs on
    #[arg(
        long,
        value_name = "NAME",
        env = "CALLBOARD_SIDECAR_NODE",
        help_heading = "Local application"
    )]
    node: Option<String>,

    /// Address of that node
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "CALLBOARD_SIDECAR_NODE_ADDRESS",
        help_heading = "Local application"
    )]
    node_address: Option<String>,

    /// Zone of the application: it is registered, and calls prefer it
    #[arg(
        long,
        value_name = "NAME",
        env = "CALLBOARD_SIDECAR_ZONE",
        help_heading = "Local application"
    )]
    zone: Option<String>,

    /// Accept the application's callers at this address, which is registered instead of its port;
    /// auto is a free port on all addresses [default: auto with --port auto or a flag below]
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        env = "CALLBOARD_SIDECAR_INBOUND",
        help_heading = "Inbound port"
    )]
    inbound: Option<InboundAddress>,

    /// Protocol of the application, which callers follow: http, http1, http2, grpc or tcp [default:
    /// what service-defaults say, else HTTP]
    #[arg(
        long,
        value_name = "PROTOCOL",
        env = "CALLBOARD_SIDECAR_PROTOCOL",
        help_heading = "Inbound port"
    )]
    protocol: Option<Protocol>,

    /// Require mutual TLS and an intention from callers; without a port, wait for the certificate
    /// for calls
    #[arg(long, help_heading = "Inbound port")]
    mesh: bool,

    /// With --mesh: do not report an application that listens on all addresses, because a firewall
    /// closes its port
    #[arg(long, help_heading = "Inbound port")]
    allow_open_port: bool,

    /// With --mesh: path whose GET needs no certificate, such as /metrics; repeatable
    #[arg(
        long,
        value_name = "PATH",
        env = "CALLBOARD_SIDECAR_EXPOSE",
        value_delimiter = ',',
        help_heading = "Inbound port"
    )]
    expose: Vec<String>,

    /// Edge to leave out of X-Forwarded-For: its name in the mesh, or else its network; repeatable
    /// [default: edge, and loopback]
    #[arg(
        long = "trusted-edge",
        value_name = "NAME|NETWORK",
        env = "CALLBOARD_SIDECAR_TRUSTED_EDGES",
        value_delimiter = ',',
        help_heading = "Inbound port"
    )]
    trusted_edges: Option<Vec<TrustedEdge>>,

    /// Concurrent requests; callers send further ones to another instance [default: no limit]
    #[arg(
        long,
        value_name = "COUNT",
        env = "CALLBOARD_SIDECAR_REQUESTS_MAX",
        help_heading = "Inbound port"
    )]
    requests_max: Option<u32>,

    /// In Kubernetes: take the name, node, address and login from the pod, and use the ports 21000
    /// and 9102 with --drain-hooks, unless other settings say otherwise
    #[arg(long, help_heading = "Local application")]
    pod: bool,

    /// Serve /drain and /drained at the admin port, for the preStop hooks of a pod
    #[arg(long, help_heading = "Local application")]
    drain_hooks: bool,

    /// Local port for a service, repeatable: NAME[=ADDRESS:PORT][,SETTING]...
    ///
    /// Without an address the port is a free one, which `run` passes to the application in
    /// NAME_URL, NAME_ADDR, NAME_HOST and NAME_PORT.
    ///
    /// Settings: protocol=http|http1|http2|grpc|tcp, policy=POLICY, tag=TAG, filter=EXPRESSION,
    /// query=PREPARED_QUERY, port=NAMED_PORT, name=NAME, tls, tls-ca=FILE, tls-name=HOST,
    /// idle-timeout=TIME, keepalive=TIME, removed-grace=TIME, start-empty
    ///
    /// POLICY is round-robin, weighted, random, least-request, peak-ewma, prequal, or hash,
    /// ring-hash or maglev with :header=NAME, :path or :source
    #[arg(
        long = "upstream",
        value_name = "UPSTREAM",
        env = "CALLBOARD_SIDECAR_UPSTREAMS",
        value_delimiter = ';',
        help_heading = "Calls"
    )]
    upstreams: Vec<UpstreamConfig>,

    /// Shared port for all services, called as /NAME/PATH, as NAME.localhost or as http_proxy; with
    /// auto, `run` passes a free one in SERVICES_URL
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        env = "CALLBOARD_SIDECAR_OUTBOUND",
        help_heading = "Calls"
    )]
    outbound: Option<Listen>,

    /// As http_proxy or https_proxy, pass on requests for hosts outside the catalog, from loopback
    /// only
    #[arg(long, help_heading = "Calls")]
    outbound_pass_outside: bool,

    /// Balancing policy for services called through the shared port [default: prequal]
    #[arg(
        long,
        value_name = "POLICY",
        env = "CALLBOARD_SIDECAR_OUTBOUND_POLICY",
        help_heading = "Calls"
    )]
    outbound_policy: Option<Policy>,

    /// Domain of the service names on the shared port [default: consul]
    #[arg(
        long,
        value_name = "DOMAIN",
        env = "CALLBOARD_SIDECAR_DOMAIN",
        help_heading = "Calls"
    )]
    domain: Option<String>,

    /// Requests and connections to log [default: errors]
    #[arg(
        long,
        value_name = "WHICH",
        env = "CALLBOARD_SIDECAR_ACCESS_LOG",
        help_heading = "Logs and traces"
    )]
    access_log: Option<LoggedRequests>,

    /// Format of the access log [default: text]
    #[arg(
        long,
        value_name = "FORMAT",
        env = "CALLBOARD_SIDECAR_ACCESS_LOG_FORMAT",
        help_heading = "Logs and traces"
    )]
    access_log_format: Option<LogFormat>,

    /// File of the access log [default: standard error]
    #[arg(
        long,
        value_name = "FILE",
        env = "CALLBOARD_SIDECAR_ACCESS_LOG_FILE",
        help_heading = "Logs and traces"
    )]
    access_log_file: Option<PathBuf>,

    /// OpenTelemetry collector for spans, such as http://127.0.0.1:4318
    #[arg(
        long,
        value_name = "URL",
        env = "CALLBOARD_SIDECAR_OTLP",
        help_heading = "Logs and traces"
    )]
    otlp: Option<String>,

    /// Start a trace for each request without one, and sample this percentage of them
    #[arg(
        long,
        value_name = "PERCENT",
        env = "CALLBOARD_SIDECAR_TRACE_SAMPLE",
        help_heading = "Logs and traces"
    )]
    trace_sample: Option<u8>,

    /// Address of /ready, /live, /metrics and /events [default: 127.0.0.1:0]
    #[arg(long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_ADMIN")]
    admin: Option<Listen>,

    /// Worker threads [default: 1]
    #[arg(long, value_name = "COUNT", env = "CALLBOARD_SIDECAR_THREADS")]
    threads: Option<usize>,

    /// Time to establish a connection to an instance [default: 2s]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_CONNECT_TIMEOUT",
        help_heading = "Timeouts"
    )]
    connect_timeout: Option<Time>,

    /// Time for an instance to start its response [default: 1m]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_RESPONSE_TIMEOUT",
        help_heading = "Timeouts"
    )]
    response_timeout: Option<Time>,

    /// Time for one attempt; a repeatable request is then also sent to another instance [default:
    /// no limit]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_TRY_TIMEOUT",
        help_heading = "Timeouts"
    )]
    try_timeout: Option<Time>,

    /// Time after which an idle client connection is closed [default: 10m for HTTP, no limit for
    /// TCP]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_IDLE_TIMEOUT",
        help_heading = "Timeouts"
    )]
    idle_timeout: Option<Time>,

    /// During shutdown: time between reporting critical and closing the listeners [default: 2s]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_SETTLE",
        help_heading = "Timeouts"
    )]
    settle: Option<Time>,

    /// During shutdown: maximum wait for requests in flight [default: 30s]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_DRAIN",
        help_heading = "Timeouts"
    )]
    drain: Option<Time>,

    /// After SIGUSR2: time for which the old process serves its connections before it drains
    /// [default: 15m]
    #[arg(
        long,
        value_name = "TIME",
        env = "CALLBOARD_SIDECAR_HANDOVER",
        help_heading = "Timeouts"
    )]
    handover: Option<Time>,

    #[arg(skip)]
    edge: Option<EdgeFlags>,
}

/// The value of `--port`. Kubernetes sets its variable to `tcp://ADDRESS:PORT` in every pod beside
/// a Service named `callboard-sidecar`. That is not the application's port, and counts as not set.
#[derive(Debug, Clone, Copy)]
struct ApplicationPort(Option<Port>);

impl std::str::FromStr for ApplicationPort {
    type Err = InvalidPort;

    fn from_str(text: &str) -> Result<ApplicationPort, InvalidPort> {
        if matches!(text.split_once("://"), Some(("tcp" | "udp" | "sctp", _))) {
            return Ok(ApplicationPort(None));
        }
        Ok(ApplicationPort(Some(text.parse()?)))
    }
}

impl Flags {
    /// Makes the sidecar an edge.
    #[must_use]
    pub fn with_edge(self, edge: EdgeFlags) -> Flags {
        let edge = Some(edge);
        Flags { edge, ..self }
    }

    /// Converts the command-line flags to a layer: a partial set of settings, which is merged with
    /// the settings file and takes precedence over it. Settings without a flag stay unset, so that
    /// the file can supply them.
    pub(super) fn into_layer(self) -> Result<Layer, Error> {
        // In Kubernetes the zone comes from an environment variable, which is empty if the node has
        // no zone. Treat that as unset.
        let zone = self.zone.filter(|zone| !zone.is_empty());
        let service = ServiceLayer {
            name: self.service,
            port: self.port.and_then(|ApplicationPort(port)| port),
            id: self.id,
            address: self.address,
            published_port: self.published_port,
            tags: self.tags,
            meta: parse_meta(&self.meta)?,
            weight: self.weight,
            zone: zone.clone(),
            check_http: self.check_http,
            live_http: self.live_http,
            // An absent flag must not override `true` in the file.
            check_tcp: self.check_tcp.then_some(true),
            check_interval: self.check_interval,
            check_timeout: self.check_timeout,
            ttl: self.ttl,
            node: self.node,
            node_address: self.node_address,
        };

        let timeouts = TimeoutsLayer {
            connect: self.connect_timeout,
            response_header: self.response_timeout,
            per_try: self.try_timeout,
            idle: self.idle_timeout,
            handover: self.handover,
            settle: self.settle,
            drain: self.drain,
            ..TimeoutsLayer::default()
        };

        let inbound = InboundLayer {
            listen: self.inbound,
            protocol: self.protocol.map(Parsed),
            requests_max: self.requests_max,
            mesh: self.mesh,
            expose: self.expose,
            trusted_edges: self
                .trusted_edges
                .map(|edges| edges.into_iter().map(Parsed).collect()),
            allow_open_port: self.allow_open_port,
            ..InboundLayer::default()
        };

        let access_log = LogLayer {
            requests: self.access_log,
            format: self.access_log_format,
            file: self.access_log_file,
            otlp: self.otlp,
            ..LogLayer::default()
        };

        Ok(Layer {
            control: self.control,
            token: None,
            token_file: self.token_file,
            auth_method: self.auth_method,
            bearer_token_file: self.bearer_token_file,
            pod: self.pod,
            drain_hooks: self.drain_hooks,
            datacenter: self.datacenter,
            cache_dir: self.cache_dir,
            service,
            inbound,
            edge: self.edge.map(EdgeFlags::into_layer),
            upstreams: self
                .upstreams
                .into_iter()
                .map(|upstream| TextOrTable::Text(Parsed(upstream)))
                .collect(),
            calls: CallsLayer::in_zone(zone),
            ejection: EjectionLayer::default(),
            access_log,
            trace_sample: self.trace_sample,
            outbound: self.outbound,
            outbound_policy: self.outbound_policy.map(Parsed),
            outbound_pass_outside: self.outbound_pass_outside,
            outbound_services_max: None,
            domain: self.domain,
            admin: self.admin,
            threads: self.threads,
            connections_max: None,
            timeouts,
        })
    }
}

/// Parses the values of `--meta`.
fn parse_meta(pairs: &[String]) -> Result<BTreeMap<String, String>, Error> {
    let mut meta = BTreeMap::new();
    for pair in pairs {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(Error::usage(format!("--meta {pair:?}: expected KEY=VALUE")));
        };
        meta.insert(key.to_owned(), value.to_owned());
    }
    Ok(meta)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn load(args: &[&str]) -> Result<Config, Error> {
        let flags = Flags::try_parse_from([&["callboard-sidecar"], args].concat())
            .expect("flags are well formed");
        Config::load(flags)
    }

    #[test]
    fn flags_override_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sidecar.json");
        std::fs::write(
            &path,
            r#"{"threads": 3, "domain": "mesh.", "outbound": "9100", "service": {"name": "a", "port": 1}}"#,
        )
        .unwrap();
        let path = path.to_str().unwrap();
        let config = load(&[
            "--config",
            path,
            "--threads",
            "2",
            "--port",
            "8080",
            "--settle",
            "0s",
        ])
        .unwrap();
        assert_eq!(config.threads, 2);
        assert_eq!(config.outbound.unwrap().domain, "mesh");
        assert_eq!(config.service.unwrap().port, 8080);
        assert!(config.timeouts.settle.is_zero());
    }

    #[test]
    fn a_chosen_port_brings_an_inbound_port_and_a_check() {
        let config = load(&["--service", "web", "--port", "auto"]).unwrap();
        assert!(config.chooses_port() && config.service.unwrap().check_tcp);
        assert_eq!(config.inbound.unwrap().listen.to_string(), "0.0.0.0:0");

        let arguments = "--service web --port auto --check-http /up --address 2001:db8::1";
        let config = load(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(!config.service.unwrap().check_tcp);
        assert_eq!(config.inbound.unwrap().listen.to_string(), "[::]:0");
    }

    #[test]
    fn a_fixed_port_has_an_inbound_port_only_for_a_setting_that_needs_one() {
        let fixed = ["--service", "web", "--port", "80"];
        assert_eq!(load(&fixed).unwrap().inbound, None);

        for setting in ["--mesh", "--protocol=tcp", "--expose=/m", "--inbound=auto"] {
            let config = load(&[&fixed[..], &[setting]].concat()).unwrap();
            assert_eq!(config.inbound.unwrap().listen.to_string(), "0.0.0.0:0");
        }
    }

    #[test]
    fn a_name_without_a_port_is_a_caller_unless_the_port_was_forgotten() {
        let worker = ["--service", "worker", "--upstream", "redis", "--mesh"];
        let config = load(&worker).unwrap();
        assert!(config.uses_mesh() && config.service.is_none() && config.inbound.is_none());
        assert_eq!(config.name(), Some("worker"));

        for setting in ["--check-tcp", "--tag=a", "--id=a", "--protocol=tcp"] {
            let error = load(&[&worker[..], &[setting]].concat()).unwrap_err();
            assert!(error.to_string().contains("needs the port"), "{error}");
        }
        let error = load(&worker[..2]).unwrap_err();
        assert!(error.to_string().contains("needs the port"), "{error}");
    }

    #[test]
    fn contradicting_flags_are_refused_by_name() {
        for (arguments, named) in [
            ("--upstream a-b --upstream a_b", "A_B_PORT"),
            ("--upstream services --outbound auto", "SERVICES_PORT"),
            ("--upstream a --mesh", "service.name"),
            ("--upstream a --outbound-pass-outside", "shared port"),
            ("--upstream a,tls-ca=/nonexistent.pem", "/nonexistent.pem"),
            ("--service a --port 1 --weight 0", "weight"),
            (
                "--service a --port 1 --published-port 2",
                "address of the host",
            ),
            (
                "--service a --port auto --address h --published-port 2",
                "fixed inbound port",
            ),
        ] {
            let error = load(&arguments.split(' ').collect::<Vec<_>>()).unwrap_err();
            assert!(error.to_string().contains(named), "{arguments}: {error}");
        }
    }

    #[test]
    fn a_bad_value_is_a_usage_error() {
        let error = load(&["--service", "web", "--port", "80", "--meta", "novalue"]).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(Flags::try_parse_from(["callboard-sidecar", "--upstream", "a=nowhere"]).is_err());
        let error = load(&["--config", "/nonexistent/sidecar.toml"]).unwrap_err();
        assert_eq!(error.exit_code(), 1);
    }
}
