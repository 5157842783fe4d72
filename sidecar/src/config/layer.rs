//! One layer of settings, with every value optional: from a file, the flags or the environment.
//!
//! Layers are merged with [`Layer::or`] and become a [`Config`] with [`Layer::finish`], the only
//! place for defaults.

use std::path::PathBuf;
use std::time::Duration;

use callboard::config::{SERVICE_ACCOUNT_TOKEN, token_source_from_env};
use schemars::JsonSchema;
use serde::Deserialize;

use super::address::ListenAddress;
use super::calls::{CallsLayer, EjectionLayer};
use super::check::check;
use super::edge::{self, EdgeLayer};
use super::inbound::InboundLayer;
use super::log::LogLayer;
use super::service::{Role, ServiceLayer};
use super::settings::{CallerConfig, Config, ControlConfig, OutboundConfig, Timeouts};
use super::upstream::Policy;
use super::upstream_layer::UpstreamLayer;
use super::value::{Listen, NumberOrText, Parsed, Time, non_empty_or};
use crate::error::Error;

const DEFAULT_DOMAIN: &str = "consul";
const DEFAULT_OUTBOUND_SERVICES: usize = 1_024;

/// The settings of a sidecar. Flags and environment variables take precedence.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Layer {
    /// Addresses of control nodes or Consul agents. Default: `["http://127.0.0.1:8500"]`.
    #[serde(default)]
    pub(crate) control: Vec<String>,
    #[serde(skip)]
    pub(crate) token: Option<String>,
    /// File with the token for the control nodes. A replaced file takes effect without a reload.
    pub(crate) token_file: Option<PathBuf>,
    /// Auth method for a login, whose token takes the place of any other. Default: no login.
    pub(crate) auth_method: Option<String>,
    /// File with the bearer token for that login. Default: the token of the pod's service account.
    pub(crate) bearer_token_file: Option<PathBuf>,
    /// Whether the settings that are not set come from the Kubernetes pod. Default: false.
    #[serde(default)]
    pub(crate) pod: bool,
    /// Whether the admin port serves `/drain` and `/drained`, for the hooks of a pod. Default:
    /// false.
    #[serde(default)]
    pub(crate) drain_hooks: bool,
    /// Datacenter to query. Default: the control node's datacenter.
    pub(crate) datacenter: Option<String>,
    /// Directory for the last known catalog and the mesh identity with its key, for a start
    /// without a control node.
    pub(crate) cache_dir: Option<PathBuf>,
    /// The local application.
    #[serde(default)]
    pub(crate) service: ServiceLayer,
    /// A port in front of that application, which is registered instead of the application's own.
    #[serde(default)]
    pub(crate) inbound: InboundLayer,
    /// Ports for traffic from outside. With this table the sidecar is an edge, whose `service.name`
    /// is `edge` by default.
    pub(crate) edge: Option<EdgeLayer>,
    /// Services with a local port of their own.
    #[serde(default)]
    pub(crate) upstreams: Vec<UpstreamLayer>,
    /// How calls are balanced, repeated and limited, for all services that do not say otherwise.
    #[serde(default)]
    pub(crate) calls: CallsLayer,
    /// When an instance is ejected.
    #[serde(default)]
    pub(crate) ejection: EjectionLayer,
    /// Shared port for all services, which a request names by its host or by the first segment of
    /// its path. With `auto`, `run` passes a free one to the application. Default: no such port.
    #[schemars(with = "Option<NumberOrText>")]
    pub(crate) outbound: Option<Listen>,
    /// Balancing policy for services called through the shared port. Default: `prequal`.
    #[schemars(with = "Option<String>")]
    pub(crate) outbound_policy: Option<Parsed<Policy>>,
    /// Whether the shared port, as `http_proxy` or `https_proxy`, passes on requests for hosts
    /// outside the catalog, for clients on loopback. Default: false.
    #[serde(default)]
    pub(crate) outbound_pass_outside: bool,
    /// Services open at once for the shared port. Default: 1024.
    pub(crate) outbound_services_max: Option<usize>,
    /// Domain of the service names on the shared port. Default: `consul`.
    pub(crate) domain: Option<String>,
    /// Address of the admin port. Default: `127.0.0.1:0`, any free port.
    #[schemars(with = "Option<NumberOrText>")]
    pub(crate) admin: Option<Listen>,
    /// Worker threads. Default: 1.
    pub(crate) threads: Option<usize>,
    /// Open client connections; a further one replaces an idle one, or waits. Default: 10000.
    pub(crate) connections_max: Option<usize>,
    /// The access log.
    #[serde(default)]
    pub(crate) access_log: LogLayer,
    /// Starts a trace for each request without a `traceparent` header, and marks this percentage
    /// of them as sampled. Default: no trace is started; existing ones are always passed on.
    pub(crate) trace_sample: Option<u8>,
    /// Time limits.
    #[serde(default)]
    pub(crate) timeouts: TimeoutsLayer,
}

/// Time limits. None limits a whole exchange, because streams may be endless.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TimeoutsLayer {
    /// Time to establish a connection to an instance. Default: `2s`.
    #[schemars(with = "Option<String>")]
    pub(crate) connect: Option<Time>,
    /// Time for a client to send the head of a request. Default: `30s`.
    #[schemars(with = "Option<String>")]
    pub(crate) request_header: Option<Time>,
    /// Time for an instance to start its response; it begins again while the request body moves.
    /// Default: `1m`.
    #[schemars(with = "Option<String>")]
    pub(crate) response_header: Option<Time>,
    /// Time for one attempt, after which a repeatable request is also sent to another instance.
    /// Default: no limit.
    #[schemars(with = "Option<String>")]
    pub(crate) per_try: Option<Time>,
    /// Time after which an idle HTTP client connection is closed, or an idle tunnel that one side
    /// has closed. Default: `10m`.
    #[schemars(with = "Option<String>")]
    pub(crate) idle: Option<Time>,
    /// Time that a body may stand still: a response that the instance stops sending, or the client
    /// stops reading. Default: the value of `idle`.
    #[schemars(with = "Option<String>")]
    pub(crate) stream_idle: Option<Time>,
    /// Time that a gRPC response may stand still; `0s` is no limit. Default: `stream_idle` or
    /// `idle` if one is set, otherwise no limit.
    #[schemars(with = "Option<String>")]
    pub(crate) grpc_idle: Option<Time>,
    /// Time without a byte after which a TCP connection or tunnel is closed; `0s` is no limit.
    /// Default: `idle` if that is set, otherwise no limit.
    #[schemars(with = "Option<String>")]
    pub(crate) tunnel_idle: Option<Time>,
    /// Time without a byte after which both sides of a TCP connection or tunnel get keepalive
    /// probes: `1s` to `9h`, or `0s` for none. Default: `1m`.
    #[schemars(with = "Option<String>")]
    pub(crate) keepalive: Option<Time>,
    /// Time after which TCP connections and tunnels to an instance that left their upstream or went
    /// into maintenance are closed. Default: `30s`.
    #[schemars(with = "Option<String>")]
    pub(crate) removed_grace: Option<Time>,
    /// After SIGUSR2: time for which the old process serves its connections. It ends at most
    /// `drain` later. Default: `15m`.
    #[schemars(with = "Option<String>")]
    pub(crate) handover: Option<Time>,
    /// Time that the first request to a service waits for its instances. Default: `3s`.
    #[schemars(with = "Option<String>")]
    pub(crate) discover: Option<Time>,
    /// During shutdown: time between reporting critical and closing the inbound port. Default:
    /// `2s`.
    #[schemars(with = "Option<String>")]
    pub(crate) settle: Option<Time>,
    /// During shutdown: time for requests in flight to finish and, with `run`, for the application
    /// to exit. Default: `30s`.
    #[schemars(with = "Option<String>")]
    pub(crate) drain: Option<Time>,
}

impl Layer {
    /// The address from Consul's environment variable, which has lower precedence than Callboard's,
    /// and the token. The SDK reads the other variables of Consul's clients.
    pub(crate) fn from_consul_environment(
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Layer, Error> {
        let servers = get("CONSUL_HTTP_ADDR").unwrap_or_default();
        let servers = servers
            .split(',')
            .map(str::trim)
            .filter(|text| !text.is_empty());

        // A regular file is followed for a new token. Otherwise the token that was read stays.
        let (token, file) =
            token_source_from_env().map_err(|error| Error::usage(error.to_string()))?;
        let (token, token_file) = match file {
            Some(file) if file.token().is_some() && file.path().is_file() => {
                (None, Some(file.path().to_owned()))
            }
            _ => (token, None),
        };

        Ok(Layer {
            control: servers.map(str::to_owned).collect(),
            token,
            token_file,
            ..Layer::default()
        })
    }

    /// Merges the settings of two sources, such as the flags and the file. A value that is set in
    /// `self` takes precedence over the one in `lower`. Lists replace each other and are not
    /// joined.
    pub(crate) fn or(self, lower: Layer) -> Layer {
        // `token` and `token_file` are two forms of one setting, so take both from the same layer.
        // Otherwise a lower layer's file could override an upper layer's token.
        let (token, token_file) = match (&self.token, &self.token_file) {
            (None, None) => (lower.token, lower.token_file),
            _ => (self.token, self.token_file),
        };

        Layer {
            control: non_empty_or(self.control, lower.control),
            token,
            token_file,
            auth_method: self.auth_method.or(lower.auth_method),
            bearer_token_file: self.bearer_token_file.or(lower.bearer_token_file),
            pod: self.pod || lower.pod,
            drain_hooks: self.drain_hooks || lower.drain_hooks,
            datacenter: self.datacenter.or(lower.datacenter),
            cache_dir: self.cache_dir.or(lower.cache_dir),
            service: self.service.or(lower.service),
            inbound: self.inbound.or(lower.inbound),
            edge: match (self.edge, lower.edge) {
                (Some(upper), Some(lower)) => Some(upper.or(lower)),
                (upper, lower) => upper.or(lower),
            },
            upstreams: non_empty_or(self.upstreams, lower.upstreams),
            calls: self.calls.or(lower.calls),
            // This can be set only in the file, which is the lowest layer.
            ejection: lower.ejection,
            access_log: self.access_log.or(lower.access_log),
            trace_sample: self.trace_sample.or(lower.trace_sample),
            outbound: self.outbound.or(lower.outbound),
            outbound_pass_outside: self.outbound_pass_outside || lower.outbound_pass_outside,
            outbound_policy: self.outbound_policy.or(lower.outbound_policy),
            outbound_services_max: self.outbound_services_max.or(lower.outbound_services_max),
            domain: self.domain.or(lower.domain),
            admin: self.admin.or(lower.admin),
            threads: self.threads.or(lower.threads),
            connections_max: self.connections_max.or(lower.connections_max),
            timeouts: self.timeouts.or(lower.timeouts),
        }
    }

    /// Turns the merged flags, environment and settings file into the sidecar's `Config`: fills in
    /// the defaults, and validates the result. Reads the token file, if there is one.
    pub(crate) fn finish(mut self) -> Result<Config, Error> {
        let defaults = Config::default();

        // A regular file stays a path, so that a rotated token is noticed. A pipe yields its token.
        let (token, token_file) = match self.token_file {
            Some(path) => read_token_file(path)?,
            None => (self.token, None),
        };
        let control = ControlConfig {
            servers: non_empty_or(self.control, defaults.control.servers),
            token,
            token_file,
            login: login(self.auth_method, self.bearer_token_file)?,
            datacenter: self.datacenter,
            cache_dir: self.cache_dir,
        };

        let domain = self.domain.as_deref().unwrap_or(DEFAULT_DOMAIN);
        let domain = domain.trim_matches('.').to_ascii_lowercase();
        if domain.is_empty() {
            return Err(Error::usage("domain must not be empty"));
        }

        // The top-level `calls` table applies to the shared outbound port, and supplies the
        // defaults for each upstream. The upstreams need it both as written and with its defaults
        // filled in.
        let calls = self.calls.clone().finish("calls")?;
        if self.outbound_pass_outside && self.outbound.is_none() {
            return Err(Error::usage(
                "outbound_pass_outside needs the shared port: outbound",
            ));
        }
        let outbound = self.outbound.map(|Listen(listen)| OutboundConfig {
            listen,
            domain,
            pass_outside: self.outbound_pass_outside,
            calls: calls.clone(),
            policy: self
                .outbound_policy
                .map(|Parsed(policy)| policy)
                .unwrap_or_default(),
            services_max: self
                .outbound_services_max
                .unwrap_or(DEFAULT_OUTBOUND_SERVICES),
        });

        let connections_max = self.connections_max.unwrap_or(defaults.connections_max);
        let edge = self
            .edge
            .map(|edge| edge.finish(&self.calls, &calls, connections_max));
        if edge.is_some() {
            self.service
                .name
                .get_or_insert(edge::DEFAULT_NAME.to_owned());
        }

        let role = self.service.finish()?;
        let mesh = self.inbound.mesh;
        let inbound = self.inbound.finish(&role)?;
        let (service, caller) = match role {
            Role::Unnamed => (None, None),
            Role::Caller(name) => (None, Some(CallerConfig { name, mesh })),
            Role::Instance(service) => (Some(*service), None),
        };

        let config = Config {
            control,
            service,
            caller,
            inbound,
            edge: edge.transpose()?,
            upstreams: self
                .upstreams
                .into_iter()
                .map(|upstream| upstream.finish(&self.calls, &calls))
                .collect::<Result<_, Error>>()?,
            ejection: self.ejection.finish()?,
            access_log: self.access_log.finish()?,
            trace_sample: self.trace_sample,
            outbound,
            admin: match self.admin {
                None => defaults.admin,
                Some(Listen(ListenAddress::Tcp(address))) => address,
                Some(Listen(other)) => {
                    return Err(Error::usage(format!(
                        "admin must be an address with a port, not {other}"
                    )));
                }
            },
            pod: None,
            drain_hooks: self.drain_hooks,
            threads: self.threads.unwrap_or(defaults.threads),
            timeouts: self.timeouts.finish(),
            connections_max,
        };
        check(&config)?;
        Ok(config)
    }
}

/// Checks that a token file can be read. Returns either its token, or its path if it can be
/// followed for a new token.
fn read_token_file(path: PathBuf) -> Result<(Option<String>, Option<PathBuf>), Error> {
    match std::fs::read_to_string(&path) {
        Ok(_) if path.is_file() => Ok((None, Some(path))),
        // A pipe can be read only once.
        Ok(text) => Ok((Some(text.trim().to_owned()), None)),
        Err(source) => Err(Error::ReadFile { path, source }),
    }
}

/// Returns the auth method and the file with the bearer token; none without a login.
fn login(
    auth_method: Option<String>,
    bearer_token_file: Option<PathBuf>,
) -> Result<Option<(String, PathBuf)>, Error> {
    match (auth_method, bearer_token_file) {
        (Some(method), Some(file)) => Ok(Some((method, file))),
        (Some(method), None) => Ok(Some((method, SERVICE_ACCOUNT_TOKEN.into()))),
        (None, Some(_)) => Err(Error::usage(
            "bearer_token_file is given, but no auth_method",
        )),
        (None, None) => Ok(None),
    }
}

fn duration_or(time: Option<Time>, default: Duration) -> Duration {
    time.map_or(default, Time::duration)
}

impl TimeoutsLayer {
    fn or(self, lower: TimeoutsLayer) -> TimeoutsLayer {
        TimeoutsLayer {
            connect: self.connect.or(lower.connect),
            request_header: self.request_header.or(lower.request_header),
            response_header: self.response_header.or(lower.response_header),
            per_try: self.per_try.or(lower.per_try),
            idle: self.idle.or(lower.idle),
            stream_idle: self.stream_idle.or(lower.stream_idle),
            grpc_idle: self.grpc_idle.or(lower.grpc_idle),
            tunnel_idle: self.tunnel_idle.or(lower.tunnel_idle),
            keepalive: self.keepalive.or(lower.keepalive),
            removed_grace: self.removed_grace.or(lower.removed_grace),
            handover: self.handover.or(lower.handover),
            discover: self.discover.or(lower.discover),
            settle: self.settle.or(lower.settle),
            drain: self.drain.or(lower.drain),
        }
    }

    fn finish(self) -> Timeouts {
        // A specific idle time that is not set follows the more general one, if that is set.
        let stream_idle = self.stream_idle.or(self.idle);
        let grpc_idle = self.grpc_idle.or(stream_idle);
        let tunnel_idle = self.tunnel_idle.or(self.idle);

        let defaults = Timeouts::default();
        Timeouts {
            connect: duration_or(self.connect, defaults.connect),
            request_header: duration_or(self.request_header, defaults.request_header),
            response_header: duration_or(self.response_header, defaults.response_header),
            per_try: self.per_try.map(Time::duration).or(defaults.per_try),
            idle: duration_or(self.idle, defaults.idle),
            stream_idle: duration_or(stream_idle, defaults.stream_idle),
            grpc_idle: duration_or(grpc_idle, defaults.grpc_idle),
            tunnel_idle: duration_or(tunnel_idle, defaults.tunnel_idle),
            keepalive: duration_or(self.keepalive, defaults.keepalive),
            removed_grace: duration_or(self.removed_grace, defaults.removed_grace),
            handover: duration_or(self.handover, defaults.handover),
            discover: duration_or(self.discover, defaults.discover),
            settle: duration_or(self.settle, defaults.settle),
            drain: duration_or(self.drain, defaults.drain),
        }
    }
}
