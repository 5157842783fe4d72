//! The command line, and the environment variables that replace its flags.
//!
//! Every flag is optional; the file and the defaults supply the rest.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Parser;

use super::calls::{CallsLayer, EjectionLayer};
use super::inbound::InboundLayer;
use super::layer::{Layer, ServiceLayer, TimeoutsLayer, UpstreamLayer};
use super::log::LogLayer;
use super::upstream::{Policy, UpstreamConfig};
use super::value::{Listen, Parsed, Time};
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

    /// Register the local application under this service name
    #[arg(
        long,
        value_name = "NAME",
        env = "CALLBOARD_SIDECAR_SERVICE",
        help_heading = "Local application"
    )]
    service: Option<String>,

    /// Port the local application listens on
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

    /// Path of the application that must respond with a 2xx status, such as /health
    #[arg(
        long,
        value_name = "PATH",
        env = "CALLBOARD_SIDECAR_CHECK_HTTP",
        help_heading = "Local application"
    )]
    check_http: Option<String>,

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

    /// Accept the application's callers at this address, which is registered instead of its port
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        env = "CALLBOARD_SIDECAR_INBOUND",
        help_heading = "Local application"
    )]
    inbound: Option<Listen>,

    /// Require mutual TLS and an intention from those callers
    #[arg(long, requires = "inbound", help_heading = "Local application")]
    mesh: bool,

    /// Serve /drain and /drained at the admin port, for the preStop hooks of a pod
    #[arg(long, help_heading = "Local application")]
    drain_hooks: bool,

    /// Local port for a service, repeatable:
    /// NAME=ADDRESS:PORT[,protocol=http|http1|http2|grpc|tcp][,policy=POLICY][,start-empty] where
    /// POLICY is round-robin, weighted, random, least-request, peak-ewma, prequal, or hash,
    /// ring-hash or maglev with :header=NAME|:path|:source. Further settings: tag=TAG,
    /// filter=EXPRESSION, query=PREPARED_QUERY, name=NAME, idle-timeout=TIME, keepalive=TIME,
    /// removed-grace=TIME
    #[arg(
        long = "upstream",
        value_name = "UPSTREAM",
        env = "CALLBOARD_SIDECAR_UPSTREAMS",
        value_delimiter = ';'
    )]
    upstreams: Vec<UpstreamConfig>,

    /// Shared port that routes by Host header; use it as http_proxy
    #[arg(long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_OUTBOUND")]
    outbound: Option<Listen>,

    /// Balancing policy for services called through the shared port [default: prequal]
    #[arg(long, value_name = "POLICY", env = "CALLBOARD_SIDECAR_OUTBOUND_POLICY")]
    outbound_policy: Option<Policy>,

    /// Domain of the service names on the shared port [default: consul]
    #[arg(long, value_name = "DOMAIN", env = "CALLBOARD_SIDECAR_DOMAIN")]
    domain: Option<String>,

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
}

/// The value of `--port`. Kubernetes sets its variable to `tcp://ADDRESS:PORT` in every pod beside
/// a Service named `callboard-sidecar`. That is not the application's port, and counts as not set.
#[derive(Debug, Clone, Copy)]
struct ApplicationPort(Option<u16>);

#[derive(Debug, thiserror::Error)]
#[error("expected a number up to 65535")]
struct InvalidPort(#[from] std::num::ParseIntError);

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
            tags: self.tags,
            meta: parse_meta(&self.meta)?,
            zone: zone.clone(),
            check_http: self.check_http,
            // An absent flag must not override `true` in the file.
            check_tcp: self.check_tcp.then_some(true),
            check_interval: self.check_interval,
            check_timeout: None,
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

        Ok(Layer {
            control: self.control,
            token: None,
            token_file: self.token_file,
            auth_method: self.auth_method,
            bearer_token_file: self.bearer_token_file,
            drain_hooks: self.drain_hooks,
            datacenter: self.datacenter,
            cache_dir: self.cache_dir,
            service,
            inbound: InboundLayer::at(self.inbound, self.mesh),
            upstreams: self
                .upstreams
                .into_iter()
                .map(|upstream| UpstreamLayer::Short(Parsed(upstream)))
                .collect(),
            calls: CallsLayer::in_zone(zone),
            ejection: EjectionLayer::default(),
            access_log: LogLayer::default(),
            trace_sample: None,
            outbound: self.outbound,
            outbound_policy: self.outbound_policy.map(Parsed),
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
    fn a_bad_value_is_a_usage_error() {
        let error = load(&["--service", "web", "--port", "80", "--meta", "novalue"]).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(Flags::try_parse_from(["callboard-sidecar", "--upstream", "nothing"]).is_err());
        let error = load(&["--config", "/nonexistent/sidecar.toml"]).unwrap_err();
        assert_eq!(error.exit_code(), 1);
    }
}
