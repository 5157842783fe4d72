//! One layer of settings, with every value optional: from a file, the flags or the environment.
//!
//! Each setting is declared in its table, here or in the file of that table. Layers are merged with
//! [`Layer::or`] and become a [`Config`] with [`Layer::finish`], the only place for defaults.

use std::path::PathBuf;

use callboard::internal::config::read_token;
use callboard::internal::config::{SERVICE_ACCOUNT_TOKEN, token_source_from_env};

use super::address::ListenAddress;
use super::calls::{CallsLayer, EjectionLayer};
use super::check::{check, check_without_files};
use super::edge::{self, EdgeLayer};
use super::inbound::InboundLayer;
use super::log::LogLayer;
use super::policy::Policy;
use super::service::{Role, ServiceLayer};
use super::settings::{CallerConfig, Config, ControlConfig, Login, OutboundConfig};
use super::table::{Setting as _, table};
use super::timeouts::TimeoutsLayer;
use super::upstream_layer::UpstreamLayer;
use super::value::{Listen, Parsed};
use crate::error::Error;

const DEFAULT_DOMAIN: &str = "consul";
const DEFAULT_OUTBOUND_SERVICES: usize = 1_024;

table! {
    /// The settings of a sidecar. Flags and environment variables take precedence.
    #[derive(clap::Args)]
    pub(crate) struct Layer {
        /// Addresses of control nodes or Consul agents. Default: `["http://127.0.0.1:8500"]`.
        #[serde(default)]
        #[arg(
            long, value_name = "URL", env = "CALLBOARD_HTTP_ADDR", value_delimiter = ',',
            help = "Address of a control node, repeatable [env also: CONSUL_HTTP_ADDR] \
                [default: http://127.0.0.1:8500]"
        )]
        pub(crate) control: Vec<String>,

        #[serde(skip)]
        #[arg(skip)]
        pub(crate) token: Option<String>,

        #[serde(skip)]
        #[arg(skip)]
        pub(crate) is_for_other_host: bool,

        /// File with the token for the control nodes. A replaced file takes effect without a
        /// reload.
        #[arg(
            long, value_name = "FILE", env = "CALLBOARD_HTTP_TOKEN_FILE",
            help = "File with the token for the control node [env also: \
                CALLBOARD_HTTP_TOKEN, CONSUL_HTTP_TOKEN]"
        )]
        pub(crate) token_file: Option<PathBuf>,

        /// Auth method for a login, whose token takes the place of any other. Default: no login.
        #[arg(
            long, value_name = "NAME", env = "CALLBOARD_SIDECAR_AUTH_METHOD",
            help = "Obtain the token by a login with this auth method"
        )]
        pub(crate) auth_method: Option<String>,

        /// File with the bearer token for that login. Default: the token of the pod's service
        /// account.
        #[arg(
            long, value_name = "FILE", env = "CALLBOARD_SIDECAR_BEARER_TOKEN_FILE",
            help = "File with the bearer token for that login [default: the token of the \
                pod's service account]"
        )]
        pub(crate) bearer_token_file: Option<PathBuf>,

        /// Datacenter to query. Default: the control node's datacenter.
        #[arg(
            long, value_name = "NAME", env = "CALLBOARD_SIDECAR_DATACENTER",
            help = "Datacenter to query"
        )]
        pub(crate) datacenter: Option<String>,

        /// Directory for the last known catalog and the mesh identity with its key, for a start
        /// without a control node.
        #[arg(
            long, value_name = "DIR", env = "CALLBOARD_SIDECAR_CACHE_DIR",
            help = "Directory for the last known catalog, used when no control node is \
                available at the start"
        )]
        pub(crate) cache_dir: Option<PathBuf>,

        /// The local application.
        #[serde(default)]
        #[command(flatten)]
        pub(crate) service: ServiceLayer,

        /// A port in front of that application, which is registered instead of the application's
        /// own.
        #[serde(default)]
        #[command(flatten)]
        pub(crate) inbound: InboundLayer,

        /// Whether the settings that are not set come from the Kubernetes pod. Default: false.
        #[serde(default)]
        #[arg(
            long, help_heading = "Local application",
            help = "In Kubernetes: take the name, node, address and login from the pod, and \
                use the ports 21000 and 9102 with --drain-hooks, unless other settings say \
                otherwise"
        )]
        pub(crate) pod: bool,

        /// Whether the admin port serves `/drain` and `/drained`, for the hooks of a pod. Default:
        /// false.
        #[serde(default)]
        #[arg(
            long, help_heading = "Local application",
            help = "Serve /drain and /drained at the admin port, for the preStop hooks of a pod"
        )]
        pub(crate) drain_hooks: bool,

        /// Ports for traffic from outside. With this table the sidecar is an edge, whose
        /// `service.name` is `edge` by default.
        #[arg(skip)]
        pub(crate) edge: Option<EdgeLayer>,

        /// Services with a local port of their own.
        #[serde(default)]
        #[arg(
            long = "upstream", value_name = "UPSTREAM", env = "CALLBOARD_SIDECAR_UPSTREAMS",
            value_delimiter = ';', help_heading = "Calls",
            help = "Local port for a service, repeatable: NAME[=ADDRESS:PORT][,SETTING]...",
            long_help = "Local port for a service, repeatable: \
                NAME[=ADDRESS:PORT][,SETTING]...\n\n\
                Without an address the port is a free one, which `run` passes to the \
                application in NAME_URL, NAME_ADDR, NAME_HOST and NAME_PORT. With --hosts-file, the \
                address can be a name that the application has in its code: db=db:5432\n\n\
                Settings: protocol=http|http1|http2|grpc|tcp, policy=POLICY, tag=TAG, \
                filter=EXPRESSION, query=PREPARED_QUERY, port=NAMED_PORT, name=NAME, tls, \
                tls-ca=FILE, tls-name=HOST, idle-timeout=TIME, keepalive=TIME, \
                removed-grace=TIME, start-empty\n\n\
                POLICY is round-robin, weighted, random, least-request, peak-ewma, prequal, \
                or hash, ring-hash or maglev with :header=NAME, :path or :source"
        )]
        pub(crate) upstreams: Vec<UpstreamLayer>,

        /// File that is mounted at `/etc/hosts` for the sidecar and its application. The sidecar
        /// adds the fixed names of its upstreams to it. Default: none.
        #[arg(
            long, value_name = "FILE", env = "CALLBOARD_SIDECAR_HOSTS_FILE", help_heading = "Calls",
            help = "File that is mounted at /etc/hosts, for upstreams with a fixed name"
        )]
        pub(crate) hosts_file: Option<PathBuf>,

        /// How calls are balanced, repeated and limited, for all services that do not say
        /// otherwise.
        #[serde(default)]
        #[arg(skip)]
        pub(crate) calls: CallsLayer,

        /// When an instance is ejected.
        #[serde(default)]
        #[arg(skip)]
        pub(crate) ejection: EjectionLayer,

        /// Shared port for all services, which a request names by its host or by the first segment
        /// of its path. With `auto`, `run` passes a free one to the application. Default: no such
        /// port.
        #[arg(
            long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_OUTBOUND",
            help_heading = "Calls",
            help = "Shared port for all services, called as /NAME/PATH, as NAME.localhost or \
                as http_proxy; with auto, `run` passes a free one in SERVICES_URL"
        )]
        pub(crate) outbound: Option<Listen>,

        /// Whether the shared port, as `http_proxy` or `https_proxy`, passes on requests for hosts
        /// outside the catalog, for clients on loopback. Default: false.
        #[serde(default)]
        #[arg(
            long, help_heading = "Calls",
            help = "As http_proxy or https_proxy, pass on requests for hosts outside the \
                catalog, from loopback only"
        )]
        pub(crate) outbound_pass_outside: bool,

        /// Balancing policy for services called through the shared port. Default: `prequal`.
        #[arg(
            long, value_name = "POLICY", env = "CALLBOARD_SIDECAR_OUTBOUND_POLICY",
            help_heading = "Calls",
            help = "Balancing policy for services called through the shared port [default: \
                prequal]"
        )]
        pub(crate) outbound_policy: Option<Parsed<Policy>>,

        /// Services open at once for the shared port. Default: 1024.
        #[arg(skip)]
        pub(crate) outbound_services_max: Option<usize>,

        /// Domain of the service names on the shared port. Default: `consul`.
        #[arg(
            long, value_name = "DOMAIN", env = "CALLBOARD_SIDECAR_DOMAIN", help_heading = "Calls",
            help = "Domain of the service names on the shared port [default: consul]"
        )]
        pub(crate) domain: Option<String>,

        /// The access log.
        #[serde(default)]
        #[command(flatten)]
        pub(crate) access_log: LogLayer,

        /// Starts a trace for each request without a `traceparent` header, and marks this
        /// percentage of them as sampled. Default: no trace is started; existing ones are always
        /// passed on.
        #[arg(
            long, value_name = "PERCENT", env = "CALLBOARD_SIDECAR_TRACE_SAMPLE",
            help_heading = "Logs and traces",
            help = "Start a trace for each request without one, and sample this percentage of them"
        )]
        pub(crate) trace_sample: Option<u8>,

        /// Address of the admin port. Default: `127.0.0.1:0`, any free port.
        #[arg(
            long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_ADMIN",
            help = "Address of /ready, /live, /metrics and /events [default: 127.0.0.1:0]"
        )]
        pub(crate) admin: Option<Listen>,

        /// Further host names by which a browser may use the local ports, and whose pages may send
        /// requests to them: `NAME`, `*.DOMAIN` or `*`. Default: none.
        #[serde(default)]
        #[arg(
            long = "allowed-host", value_name = "NAME", env = "CALLBOARD_SIDECAR_ALLOWED_HOSTS",
            value_delimiter = ',',
            help = "Site that may use the local ports from a browser, repeatable"
        )]
        pub(crate) allowed_hosts: Vec<String>,

        /// Worker threads. Default: 1.
        #[arg(
            long, value_name = "COUNT", env = "CALLBOARD_SIDECAR_THREADS",
            help = "Worker threads [default: 1]"
        )]
        pub(crate) threads: Option<usize>,

        /// Open client connections; a further one replaces an idle one, or waits. Default: 10000.
        #[arg(skip)]
        pub(crate) connections_max: Option<usize>,

        /// Time limits.
        #[serde(default)]
        #[command(flatten)]
        pub(crate) timeouts: TimeoutsLayer,
    }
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
    /// `self` takes precedence over the one in `lower`.
    pub(crate) fn or(mut self, mut lower: Layer) -> Layer {
        // `token` and `token_file` are two forms of one setting, so take both from the same layer.
        // Otherwise a lower layer's file could override an upper layer's token.
        if self.token.is_some() || self.token_file.is_some() {
            lower.token = None;
            lower.token_file = None;
        }
        // This table may be missing, but it is still merged key by key.
        if let Some(edge) = self.edge.take() {
            self.edge = Some(edge.merge(lower.edge.take().unwrap_or_default()));
        }
        self.merge(lower)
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
            servers: self.control.merge(defaults.control.servers),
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
        let inbound = self.inbound.finish(&role, &calls)?;
        let (service, caller) = match role {
            Role::Unnamed => (None, None),
            Role::Caller(name) => (None, Some(CallerConfig { name, mesh })),
            Role::Instance(service) => (Some(*service), None),
        };

        let mut config = Config {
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
            hosts_file: self.hosts_file,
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
            allowed_hosts: self.allowed_hosts,
            is_beside_browser: false,
            pod: None,
            drain_hooks: self.drain_hooks,
            threads: self.threads.unwrap_or(defaults.threads),
            timeouts: self.timeouts.finish(),
            connections_max,
        };
        config.place_fixed_names();
        if self.is_for_other_host {
            check_without_files(&config)?;
        } else {
            check(&config)?;
        }
        Ok(config)
    }
}

/// Checks that a token file can be read. Returns either its token, or its path if it can be
/// followed for a new token.
fn read_token_file(path: PathBuf) -> Result<(Option<String>, Option<PathBuf>), Error> {
    match read_token(&path) {
        Ok(_) if path.is_file() => Ok((None, Some(path))),
        // A pipe can be read only once.
        Ok(token) => Ok((Some(token), None)),
        Err(source) => Err(Error::ReadFile { path, source }),
    }
}

fn login(
    auth_method: Option<String>,
    bearer_token_file: Option<PathBuf>,
) -> Result<Option<Login>, Error> {
    if auth_method.is_none() && bearer_token_file.is_some() {
        return Err(Error::usage(
            "bearer_token_file is given, but no auth_method",
        ));
    }

    Ok(auth_method.map(|auth_method| Login {
        auth_method,
        bearer_token_file: bearer_token_file.unwrap_or_else(|| SERVICE_ACCOUNT_TOKEN.into()),
    }))
}
