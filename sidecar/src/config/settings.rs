//! The complete settings of a sidecar, every default filled in.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::json;

use super::address::ListenAddress;
use super::calls::{CallConfig, EjectionConfig};
use super::check_target::is_path;
use super::edge::EdgeConfig;
use super::log::LogConfig;
use super::policy::Policy;
use super::shown;
use super::trusted_edge::TrustedEdge;
use super::upstream::{Protocol, UpstreamConfig};
use super::value::ProxyProtocol;

/// The settings of a sidecar.
///
/// It is serialized with the keys of the settings file, so `/config` shows every field that is not
/// skipped. The admin port has no authentication: skip a secret.
#[derive(Debug, Clone, Serialize)]
pub struct Config {
    /// The control nodes.
    #[serde(flatten)]
    pub control: ControlConfig,
    /// The local application to register, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceConfig>,
    /// The local application, if it has a name but no port.
    #[serde(flatten)]
    pub(crate) caller: Option<CallerConfig>,
    /// A port in front of the registered application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inbound: Option<InboundConfig>,
    /// Ports for traffic from outside.
    pub(crate) edge: Option<EdgeConfig>,
    /// Services with a local port of their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<UpstreamConfig>,
    /// The file at `/etc/hosts` that gets the fixed names of upstreams.
    #[serde(serialize_with = "shown::optional_path")]
    pub(crate) hosts_file: Option<PathBuf>,
    /// The shared outbound port.
    #[serde(flatten)]
    pub outbound: Option<OutboundConfig>,
    /// When an instance is ejected.
    pub ejection: EjectionConfig,
    /// The access log.
    pub access_log: LogConfig,
    /// Whether a trace is started for a request without one, and which percentage of these is
    /// sampled.
    pub trace_sample: Option<u8>,
    /// Where `/ready`, `/live` and `/metrics` are served.
    pub(crate) admin: SocketAddr,
    /// Further host names by which browsers may use the local ports, and whose pages may.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) allowed_hosts: Vec<String>,
    /// Whether the ports serve one command of a user, so that no proxy stands before them.
    #[serde(skip)]
    pub is_beside_browser: bool,
    /// What a Kubernetes pod adds, if the defaults are those of one.
    #[serde(serialize_with = "shown::is_present")]
    pub(crate) pod: Option<PodConfig>,
    /// Whether the admin port serves `/drain` and `/drained`.
    pub(crate) drain_hooks: bool,
    /// Worker threads, each with its own listeners and connections.
    pub threads: usize,
    /// Time limits.
    pub timeouts: Timeouts,
    /// The maximum number of open client connections of all threads; further ones wait in the
    /// kernel's queue.
    pub(crate) connections_max: usize,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            control: ControlConfig::default(),
            service: None,
            caller: None,
            inbound: None,
            edge: None,
            upstreams: Vec::new(),
            hosts_file: None,
            outbound: None,
            ejection: EjectionConfig::default(),
            access_log: LogConfig::default(),
            trace_sample: None,
            admin: SocketAddr::from(([127, 0, 0, 1], 0)),
            allowed_hosts: Vec::new(),
            is_beside_browser: false,
            pod: None,
            drain_hooks: false,
            threads: 1,
            timeouts: Timeouts::default(),
            connections_max: 10_000,
        }
    }
}

impl Config {
    /// Returns the name of the local application, under which it calls.
    pub(crate) fn name(&self) -> Option<&str> {
        let registered = self.service.as_ref().map(|service| &*service.name);
        registered.or(self.caller.as_ref().map(|caller| &*caller.name))
    }

    /// Returns that name, unless a login has yet to give it.
    #[must_use]
    pub fn given_name(&self) -> Option<&str> {
        self.name().filter(|_| !self.is_named_by_login())
    }

    /// Returns whether the name of the application is to be replaced by that of its login.
    pub(crate) fn is_named_by_login(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.is_named_by_login)
    }

    /// Replaces the name of the local application.
    pub(crate) fn rename(&mut self, name: &str) {
        if let Some(service) = &mut self.service {
            name.clone_into(&mut service.name);
        }
        if let Some(caller) = &mut self.caller {
            name.clone_into(&mut caller.name);
        }
    }

    /// Returns whether the sidecar chooses the port of the application.
    #[must_use]
    pub fn chooses_port(&self) -> bool {
        self.service
            .as_ref()
            .is_some_and(|service| service.port == 0)
    }

    /// Returns whether the local application has a name but no port.
    #[must_use]
    pub fn only_calls(&self) -> bool {
        self.caller.is_some()
    }

    /// Returns whether the sidecar accepts traffic from outside.
    #[must_use]
    pub fn is_edge(&self) -> bool {
        self.edge.is_some()
    }

    /// Returns whether connections use certificates of the registry's CA.
    pub(crate) fn uses_mesh(&self) -> bool {
        self.inbound.as_ref().is_some_and(|inbound| inbound.mesh)
            || self.caller.as_ref().is_some_and(|caller| caller.mesh)
            || self
                .outbound
                .as_ref()
                .is_some_and(|outbound| outbound.calls.mesh == Some(true))
            || self
                .edge
                .as_ref()
                .is_some_and(|edge| edge.calls.mesh == Some(true))
            || self
                .upstreams
                .iter()
                .chain(self.routed())
                .any(|upstream| upstream.calls.mesh == Some(true))
    }

    /// Returns the services to which the routes of the edge lead.
    pub(super) fn routed(&self) -> impl Iterator<Item = &UpstreamConfig> {
        let routes = self.edge.iter().flat_map(|edge| &edge.routes);
        routes.map(|route| &route.to)
    }
}

/// The control nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ControlConfig {
    /// Addresses of control nodes or Consul agents; the SDK prefers the healthy ones.
    #[serde(rename = "control")]
    pub servers: Vec<String>,
    /// The token sent with every request.
    #[serde(skip)]
    pub token: Option<String>,
    /// A file with the token, which is followed and takes precedence.
    #[serde(skip)]
    pub token_file: Option<PathBuf>,
    /// A login, which takes precedence over both.
    #[serde(flatten)]
    pub login: Option<Login>,
    /// The datacenter to query; by default the control node's own.
    pub datacenter: Option<String>,
    /// The directory for the last known catalog, which serves a start without a control node.
    #[serde(serialize_with = "shown::optional_path")]
    pub cache_dir: Option<PathBuf>,
}

impl Default for ControlConfig {
    fn default() -> ControlConfig {
        ControlConfig {
            servers: vec!["http://127.0.0.1:8500".to_owned()],
            token: None,
            token_file: None,
            login: None,
            datacenter: None,
            cache_dir: None,
        }
    }
}

/// How the sidecar obtains its token from an auth method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Login {
    /// The name of the method.
    pub auth_method: String,
    /// The file with the proof that the method accepts.
    #[serde(serialize_with = "shown::path")]
    pub bearer_token_file: PathBuf,
}

/// What a Kubernetes pod adds to the other settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodConfig {
    /// Whether the application gets its name from the login. Until then, it has that of the service
    /// account.
    pub(crate) is_named_by_login: bool,
    /// The CA of the control nodes, unless the environment names one.
    pub(crate) ca_file: Option<PathBuf>,
}

/// The local application, as it is registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServiceConfig {
    /// The service's name.
    pub name: String,
    /// The port the application listens on; 0 if the sidecar chooses it.
    #[serde(serialize_with = "shown::port")]
    pub port: u16,
    /// Its named ports, among which `port` may be.
    pub(crate) ports: Vec<NamedPort>,
    /// The instance id; by default generated by the SDK.
    pub id: Option<String>,
    /// The address for callers; by default the node's.
    pub address: Option<String>,
    /// The port for callers, if it is mapped.
    pub published_port: Option<u16>,
    /// Tags.
    pub tags: Vec<String>,
    /// Further tags, each with the path or URL that must confirm it.
    pub tag_checks: BTreeMap<String, String>,
    /// Free key-value pairs.
    pub meta: BTreeMap<String, String>,
    /// The share of the calls; by default 1.
    pub weight: Option<u16>,
    /// A path or a URL that must respond with a 2xx status.
    pub check_http: Option<String>,
    /// The path or URL that `/live?application` probes instead.
    pub live_http: Option<String>,
    /// Whether the port must accept connections.
    pub check_tcp: bool,
    /// Time between two runs of a check.
    #[serde(serialize_with = "shown::time")]
    pub check_interval: Duration,
    /// The time limit of one run.
    #[serde(serialize_with = "shown::time")]
    pub check_timeout: Duration,
    /// How long the registration is valid without a heartbeat.
    #[serde(serialize_with = "shown::time")]
    pub ttl: Duration,
    /// The node that the instance runs on.
    pub node: Option<String>,
    /// That node's address.
    pub node_address: Option<String>,
}

impl ServiceConfig {
    /// Returns the path of the health check, if that is one of the application's own port.
    pub(crate) fn health_path(&self) -> Option<&str> {
        self.check_http.as_deref().filter(|target| is_path(target))
    }
}

/// A named port of the local application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct NamedPort {
    pub(crate) name: String,
    pub(crate) port: u16,
    /// None for that of the default port.
    pub(crate) protocol: Option<Protocol>,
    /// The number for callers; none for a free one.
    pub(super) inbound_port: Option<NonZeroU16>,
}

/// A local application that only calls, such as a queue worker. It is not registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CallerConfig {
    /// Its name in certificates, intentions and summaries of calls.
    pub(crate) name: String,
    /// Whether it waits for its certificate at the start, instead of obtaining it for the first
    /// call into the mesh.
    pub(crate) mesh: bool,
}

/// A settings file has these two keys in the tables of a registered application.
impl Serialize for CallerConfig {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        json!({"service": {"name": self.name}, "inbound": {"mesh": self.mesh}}).serialize(out)
    }
}

/// A port in front of the local application. It is registered instead of the application's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct InboundConfig {
    /// The named port that it leads to; none for the default port.
    #[serde(skip)]
    pub(crate) port_name: Option<String>,
    /// Where it listens for callers.
    pub(crate) listen: InboundListen,
    /// The protocol of the application.
    pub(crate) protocol: Protocol,
    /// Concurrent requests; further ones are refused.
    #[serde(serialize_with = "shown::limit")]
    pub(crate) requests_max: u32,
    /// Whether the application gets no more requests than it can serve, once some are lost.
    pub(crate) overload_limit: bool,
    /// Whether callers need a certificate of the registry's CA, and the permission of its
    /// intentions.
    pub(crate) mesh: bool,
    /// With `mesh`: the paths that are also served in plaintext.
    pub(crate) expose: Vec<String>,
    /// With `mesh`: whether the application may also listen on the address of its host.
    pub(crate) allow_open_port: bool,
    /// The edges that are left out of `X-Forwarded-For`.
    #[serde(serialize_with = "shown::each")]
    pub(crate) trusted_edges: Vec<TrustedEdge>,
    /// Where the application listens; `port` of the service on 127.0.0.1 if `None`.
    pub(crate) application: Option<ListenAddress>,
    /// Whether connections begin with a header of the PROXY protocol.
    pub(crate) accept_proxy_protocol: bool,
    /// With raw TCP: the header with the client's address that begins each connection to the
    /// application.
    pub(crate) send_proxy_protocol: Option<ProxyProtocol>,
}

impl InboundConfig {
    /// Returns `base`, followed by `:PORT` for a named port.
    pub(crate) fn label(&self, base: &str) -> String {
        match &self.port_name {
            Some(name) => format!("{base}:{name}"),
            None => base.to_owned(),
        }
    }

    /// Returns whether raw connections of other hosts may reach the application. They look local
    /// to it, and many databases trust local clients.
    pub(crate) fn publishes_raw_tcp(&self) -> bool {
        self.mesh || self.listen != InboundListen::Implied
    }
}

/// Where the inbound port listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InboundListen {
    /// As `Auto`, because another setting needs the port.
    Implied,
    /// On a free port of the registered address.
    Auto,
    Given(SocketAddr),
}

impl InboundListen {
    pub(crate) fn given(self) -> Option<SocketAddr> {
        match self {
            InboundListen::Given(address) => Some(address),
            InboundListen::Implied | InboundListen::Auto => None,
        }
    }
}

impl Serialize for InboundListen {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            InboundListen::Implied => out.serialize_none(),
            InboundListen::Auto => out.serialize_str("auto"),
            InboundListen::Given(address) => address.serialize(out),
        }
    }
}

/// The shared outbound port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct OutboundConfig {
    /// Where it listens.
    #[serde(rename = "outbound")]
    pub listen: ListenAddress,
    /// The domain of the catalog's names: lower case, without leading or trailing dots.
    pub domain: String,
    /// Whether proxy requests of local clients for hosts outside the catalog are passed on.
    #[serde(rename = "outbound_pass_outside")]
    pub pass_outside: bool,
    /// The policy for services opened here.
    #[serde(rename = "outbound_policy", serialize_with = "shown::text")]
    pub policy: Policy,
    /// The maximum number of services open at once for this port.
    #[serde(rename = "outbound_services_max")]
    pub services_max: usize,
    /// How calls are balanced, repeated and limited.
    pub calls: CallConfig,
}

impl OutboundConfig {
    /// How the names of the environment variables with a free shared port begin.
    pub(crate) const VARIABLE_PREFIX: &str = "SERVICES";
}

/// Time limits. Each applies to one step, none to a whole exchange, because streams may be endless.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Timeouts {
    /// Establishing a connection to an instance.
    #[serde(serialize_with = "shown::time")]
    pub connect: Duration,
    /// From the first to the last byte of a request head; enforced within twice this time.
    #[serde(serialize_with = "shown::time")]
    pub request_header: Duration,
    /// From sending a request to the head of its response.
    #[serde(serialize_with = "shown::time")]
    pub response_header: Duration,
    /// One attempt. Afterwards a repeatable request is also sent to another instance. `None`: no
    /// separate limit.
    #[serde(serialize_with = "shown::optional_time")]
    pub per_try: Option<Duration>,
    /// The idle time of HTTP client connections, and of tunnels that one side has closed.
    #[serde(serialize_with = "shown::time")]
    pub idle: Duration,
    /// How long a body may stand still: a response that the instance stops sending, or the client
    /// stops reading.
    #[serde(serialize_with = "shown::time")]
    pub stream_idle: Duration,
    /// How long a gRPC response may stand still; zero is no limit.
    #[serde(serialize_with = "shown::time")]
    pub grpc_idle: Duration,
    /// The idle time of TCP connections and tunnels; zero is no limit.
    #[serde(serialize_with = "shown::time")]
    pub tunnel_idle: Duration,
    /// The idle time of TCP connections and tunnels before keepalive probes; zero sends none.
    #[serde(serialize_with = "shown::time")]
    pub keepalive: Duration,
    /// How long TCP connections and tunnels stay open after their instance has left the upstream
    /// or gone into maintenance.
    #[serde(serialize_with = "shown::time")]
    pub removed_grace: Duration,
    /// How long a process that was replaced serves its connections before it drains.
    #[serde(serialize_with = "shown::time")]
    pub handover: Duration,
    /// The maximum wait for the first catalog data of a service that was just opened on the
    /// outbound port.
    #[serde(serialize_with = "shown::time")]
    pub discover: Duration,
    /// During a drain: the time between reporting critical and closing the inbound port.
    #[serde(serialize_with = "shown::time")]
    pub settle: Duration,
    /// During a drain: the maximum wait for requests in flight and the application together.
    #[serde(serialize_with = "shown::time")]
    pub drain: Duration,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts {
            connect: Duration::from_secs(2),
            request_header: Duration::from_secs(30),
            response_header: Duration::from_secs(60),
            per_try: None,
            idle: Duration::from_secs(600),
            stream_idle: Duration::from_secs(600),
            grpc_idle: Duration::ZERO,
            tunnel_idle: Duration::ZERO,
            keepalive: Duration::from_secs(60),
            removed_grace: callboard::internal::call::REMOVED_GRACE,
            handover: Duration::from_secs(900),
            discover: Duration::from_secs(3),
            settle: Duration::from_secs(2),
            drain: Duration::from_secs(30),
        }
    }
}
