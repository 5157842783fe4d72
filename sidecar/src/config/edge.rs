//! The settings of the edge, at which a sidecar accepts traffic from outside.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::acme::AcmeConfig;
use super::address::{ListenAddress, all_addresses};
use super::calls::{CallConfig, CallsLayer};
use super::redirect::RedirectConfig;
use super::route::{RouteConfig, RouteMatch};
use super::shown;
use super::table::table;
use super::upstream::Protocol;
use super::upstream_layer::UpstreamLayer;
use super::value::{Listen, NumberOrText, Parsed, TextOrTable, address_text, schema_as};
use crate::error::Error;

/// The name under which an edge calls, unless the settings have another.
pub(super) const DEFAULT_NAME: &str = "edge";
/// The default for the open connections of one client.
const CLIENT_CONNECTIONS_MAX: u32 = 1_000;
/// The default for the requests that one client has in flight.
const CLIENT_REQUESTS_MAX: u32 = 1_000;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The ports at which a sidecar accepts traffic from outside, and their routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct EdgeConfig {
    /// The port of the HTTP routes, if there are any. It speaks TLS with a `cert_dir` or ACME.
    pub(crate) listen: Option<SocketAddr>,
    /// The port that redirects plain HTTP to HTTPS.
    #[serde(serialize_with = "shown::address_or_off")]
    pub(crate) listen_http: Option<SocketAddr>,
    /// The directory with the certificates and their keys.
    #[serde(serialize_with = "shown::optional_path")]
    pub(crate) cert_dir: Option<PathBuf>,
    /// The CA from which the edge gets certificates.
    #[serde(flatten)]
    pub(crate) acme: Option<AcmeConfig>,
    /// Whether the HTTP routes compress their responses.
    pub(crate) compress: bool,
    /// The routes. Without any, the `ingress-gateway` entry of the sidecar's name has them.
    pub(crate) routes: Vec<RouteConfig>,
    /// The routes that redirect. They apply at the HTTP ports of that entry too.
    #[serde(serialize_with = "shown::each")]
    pub(crate) redirects: Vec<RedirectConfig>,
    /// The address at which the ports of that entry listen.
    pub(crate) bind: IpAddr,
    /// How the services of that entry are called: the top-level table `calls`.
    #[serde(skip)]
    pub(crate) calls: CallConfig,
    /// The proxies whose forwarding headers are believed.
    #[serde(serialize_with = "shown::each")]
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// The load balancers that begin each connection with a header of the PROXY protocol.
    #[serde(serialize_with = "shown::each")]
    pub(crate) proxy_protocol_from: Vec<IpNet>,
    /// The open connections of one client.
    pub(crate) client_connections_max: u32,
    /// The requests that one client has in flight.
    pub(crate) client_requests_max: u32,
}

impl EdgeConfig {
    /// Returns whether its ports and routes are those of an `ingress-gateway` entry.
    pub(crate) fn follows_entry(&self) -> bool {
        self.routes.is_empty()
    }
}

table! {
    /// Ports for traffic from outside, and their routes to services.
    #[derive(clap::Args)]
    pub(crate) struct EdgeLayer {
        /// The routes, each as a text such as `shop.example.com/api=api,strip`, or as a table.
        /// Default: the listeners of the `ingress-gateway` entry with the name of `service`.
        #[serde(default)]
        #[arg(
            long = "route", value_name = "ROUTE", env = "CALLBOARD_SIDECAR_ROUTES",
            value_delimiter = ';',
            help = "Route to a service, repeatable: HOST[/PATH]=SERVICE[,strip], or \
                :PORT=SERVICE for TCP",
            long_help = "Route to a service, repeatable: HOST[/PATH]=SERVICE[,strip], or \
                :PORT=SERVICE for TCP\n\n\
                HOST may be *.example.com, or * for every host. With strip, PATH is removed \
                from requests. SERVICE takes the settings of --upstream, such as \
                policy=round-robin.\n\n\
                Without a route, the edge follows the ingress-gateway entry with the name of \
                --service."
        )]
        pub(super) routes: Vec<TextOrTable<RouteConfig, RouteLong>>,

        /// Routes that redirect with status 308, each as a text such as
        /// `www.example.com=example.com`. Default: none.
        #[serde(default)]
        #[arg(
            long = "redirect", value_name = "FROM=TO", env = "CALLBOARD_SIDECAR_REDIRECTS",
            value_delimiter = ';',
            help = "Route that redirects, such as www.example.com=example.com or /old=/new; \
                repeatable"
        )]
        pub(super) redirects: Vec<Parsed<RedirectConfig>>,

        /// Address of the HTTP routes; `:PORT` is that port on all addresses. Default: `:443` with
        /// `cert_dir` or `acme`, otherwise `:80`.
        #[arg(
            long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_LISTEN",
            help = "Address of the HTTP routes; :PORT is on all addresses [default: :443 \
                with --cert-dir or --acme, else :80]"
        )]
        pub(super) listen: Option<Listen>,

        /// Address that redirects plain HTTP to HTTPS, or `off`. Default: port 80 with `acme`, or
        /// if `listen` has port 443 and TLS; otherwise `off`.
        #[arg(
            long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_LISTEN_HTTP",
            help = "Address that redirects plain HTTP to HTTPS, or off [default: port 80 \
                beside port 443, or with --acme]"
        )]
        pub(super) listen_http: Option<RedirectPort>,

        /// Directory with the certificates and keys in PEM files, also one level below it. Changes
        /// take effect within seconds. Default: no TLS.
        #[arg(
            long, value_name = "DIR", env = "CALLBOARD_SIDECAR_CERT_DIR",
            help = "Directory with certificates and keys, as certbot, lego or a Kubernetes \
                Secret lay them out"
        )]
        pub(super) cert_dir: Option<PathBuf>,

        /// IP address at which the listeners of that entry are opened. Default: all addresses.
        #[schemars(with = "Option<String>")]
        #[arg(
            long, value_name = "ADDRESS", env = "CALLBOARD_SIDECAR_BIND",
            help = "Address for the listeners of an ingress-gateway entry [default: all addresses]"
        )]
        pub(super) bind: Option<IpAddr>,

        /// Addresses or networks of proxies in front of the edge, whose forwarding headers are
        /// believed. Default: none.
        #[serde(default)]
        #[arg(
            long = "trusted-proxy", value_name = "NETWORK",
            env = "CALLBOARD_SIDECAR_TRUSTED_PROXIES", value_delimiter = ',',
            help = "Address or network of a proxy whose X-Forwarded-For and -Proto are \
                believed, repeatable"
        )]
        pub(super) trusted_proxies: Vec<Parsed<Network>>,

        /// Addresses or networks of load balancers that begin each connection with a header of the
        /// PROXY protocol. Default: none.
        #[serde(default)]
        #[arg(
            long, value_name = "NETWORK", env = "CALLBOARD_SIDECAR_PROXY_PROTOCOL_FROM",
            value_delimiter = ',',
            help = "Address or network of a load balancer that sends the PROXY protocol, \
                repeatable"
        )]
        pub(super) proxy_protocol_from: Vec<Parsed<Network>>,

        /// Open connections of one client; a further one replaces an idle one, or is closed.
        /// Default: 1000, and at most a tenth of `connections_max`.
        #[arg(
            long, value_name = "COUNT", env = "CALLBOARD_SIDECAR_CLIENT_CONNECTIONS_MAX",
            help = "Open connections of one client [default: 1000]"
        )]
        pub(super) client_connections_max: Option<u32>,

        /// Requests that one client has in flight; further ones get status 429. Default: 1000.
        #[arg(
            long, value_name = "COUNT", env = "CALLBOARD_SIDECAR_CLIENT_REQUESTS_MAX",
            help = "Requests that one client has in flight [default: 1000]"
        )]
        pub(super) client_requests_max: Option<u32>,

        /// Email address for an account at the CA. With it, the edge gets and renews the
        /// certificates of its hosts by ACME, and accepts the CA's terms. Default: no ACME.
        #[arg(
            long, value_name = "EMAIL", env = "CALLBOARD_SIDECAR_ACME",
            help = "Get certificates from Let's Encrypt with this email address, and accept its \
                terms"
        )]
        pub(super) acme: Option<String>,

        /// URL of the ACME directory of the CA. Default: that of Let's Encrypt.
        #[arg(
            long, value_name = "URL", env = "CALLBOARD_SIDECAR_ACME_DIRECTORY",
            help = "ACME directory of a staging or private CA [default: Let's Encrypt]"
        )]
        pub(super) acme_directory: Option<String>,

        /// File with the root certificates that are trusted for that URL. Default: the system's.
        #[arg(
            long, value_name = "FILE", env = "CALLBOARD_SIDECAR_ACME_CA_FILE",
            help = "Root certificates that are trusted for that directory [default: the system's]"
        )]
        pub(super) acme_ca_file: Option<PathBuf>,

        /// Whether responses with text are compressed with gzip, for clients that accept it. A
        /// change needs a restart. Default: false.
        #[serde(default)]
        #[arg(long, help = "Compress responses with text, such as HTML and JSON, with gzip")]
        pub(super) compress: bool,
    }
}

/// A route to a service.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RouteLong {
    /// The requests that it takes: a host, the beginning of a path, or both, such as
    /// `*.example.com/api`. With `:PORT` or `ADDRESS:PORT`, it takes TCP connections there.
    from: Parsed<RouteMatch>,
    /// Whether the path of `from` is removed from requests. Default: false.
    #[serde(default)]
    strip: bool,
    /// The service, as one of `upstreams` without `listen`.
    to: UpstreamLayer,
}

/// The value of `listen_http`: an address, or none for `off`.
#[derive(Debug, Clone)]
pub(crate) struct RedirectPort(Option<Listen>);

impl FromStr for RedirectPort {
    type Err = String;

    fn from_str(text: &str) -> Result<RedirectPort, String> {
        match text {
            "off" => Ok(RedirectPort(None)),
            address => Ok(RedirectPort(Some(address.parse()?))),
        }
    }
}

impl<'de> Deserialize<'de> for RedirectPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        address_text(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

schema_as!(RedirectPort => NumberOrText);

/// A network, or one address.
#[derive(Debug, Clone)]
pub(crate) struct Network(pub(super) IpNet);

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Network, String> {
        let text = text.trim();
        let single = text.parse::<IpAddr>().map(|it| it.to_canonical().into());
        // The cause says only that the syntax is invalid.
        single
            .or_else(|_no_address| text.parse())
            .map(Network)
            .map_err(|_no_network| {
                format!("{text:?} is neither an IP address nor a network such as 10.0.0.0/8")
            })
    }
}

impl EdgeLayer {
    /// Validates the `edge` table, and fills in its defaults. `general` is the top-level `calls`
    /// table as it was written, and `calls` is the same with defaults.
    pub(super) fn finish(
        self,
        general: &CallsLayer,
        calls: &CallConfig,
        connections_max: usize,
    ) -> Result<EdgeConfig, Error> {
        let acme = self.finish_acme()?;
        let mut routes = Vec::new();
        for route in self.routes {
            routes.push(finish_route(route, general, calls)?);
        }
        if self.bind.is_some() && !routes.is_empty() {
            return Err(Error::usage(
                "edge: bind is for the listeners of an ingress-gateway entry; routes have listen",
            ));
        }

        let has_acme = acme.is_some();
        let has_tls = self.cert_dir.is_some() || has_acme;
        let bind = self.bind.unwrap_or_else(all_addresses);
        let listen = http_port(self.listen, &routes, has_tls)?;
        // By default, only HTTPS on its standard port gets a port that redirects to it. But a CA
        // always asks there for the proof that a host is ours.
        let listen_http = match self.listen_http {
            Some(RedirectPort(address)) => address.map(tcp_address).transpose()?,
            None if has_acme => Some(SocketAddr::new(
                listen.map_or(bind, |it| it.ip()),
                HTTP_PORT,
            )),
            None => listen
                .filter(|listen| has_tls && listen.port() == HTTPS_PORT)
                .map(|listen| SocketAddr::new(listen.ip(), HTTP_PORT)),
        };
        if listen_http.is_some() && !has_tls {
            return Err(Error::usage(
                "edge: listen_http redirects to HTTPS, which needs cert_dir or acme",
            ));
        }
        if has_tls && listen.is_none() && !routes.is_empty() {
            return Err(Error::usage(
                "edge: cert_dir and acme need an HTTP route; a TCP route passes TLS on unchanged",
            ));
        }
        if has_acme && listen.is_some() && listen_http.is_none() {
            return Err(Error::usage(
                "edge: acme needs listen_http, where the CA asks for the proof that a host is ours",
            ));
        }

        // By default, one client may take at most a tenth of all connections.
        let tenth_of_all = u32::try_from(connections_max.div_ceil(10)).unwrap_or(u32::MAX);
        let client_connections_max = self.client_connections_max;
        let client_requests_max = self.client_requests_max;
        if client_connections_max == Some(0) || client_requests_max == Some(0) {
            return Err(Error::usage(
                "edge: client_connections_max and client_requests_max must be at least 1",
            ));
        }

        Ok(EdgeConfig {
            listen,
            listen_http,
            cert_dir: self.cert_dir,
            acme,
            compress: self.compress,
            routes,
            redirects: self.redirects.into_iter().map(|Parsed(it)| it).collect(),
            bind,
            calls: calls.clone(),
            trusted_proxies: networks(self.trusted_proxies),
            proxy_protocol_from: networks(self.proxy_protocol_from),
            client_connections_max: client_connections_max
                .unwrap_or(CLIENT_CONNECTIONS_MAX.min(tenth_of_all)),
            client_requests_max: client_requests_max.unwrap_or(CLIENT_REQUESTS_MAX),
        })
    }
}

/// Returns the address of the HTTP routes; none if there are no such routes.
fn http_port(
    listen: Option<Listen>,
    routes: &[RouteConfig],
    has_tls: bool,
) -> Result<Option<SocketAddr>, Error> {
    let is_http = |route: &RouteConfig| matches!(route.from, RouteMatch::Http { .. });
    match (listen, routes.iter().any(is_http)) {
        (Some(listen), true) => tcp_address(listen).map(Some),
        (None, true) => {
            let port = if has_tls { HTTPS_PORT } else { HTTP_PORT };
            Ok(Some(SocketAddr::new(all_addresses(), port)))
        }
        (Some(_), false) => Err(Error::Usage {
            message: "edge: listen is the port of the HTTP routes, and there is none".to_owned(),
            hint: Some(
                "add --route shop.example.com=web. Without any route and without --listen, the \
                 edge takes its ports from an ingress-gateway entry"
                    .to_owned(),
            ),
        }),
        (None, false) => Ok(None),
    }
}

fn finish_route(
    route: TextOrTable<RouteConfig, RouteLong>,
    general: &CallsLayer,
    calls: &CallConfig,
) -> Result<RouteConfig, Error> {
    let (from, strip, to) = match route {
        TextOrTable::Text(Parsed(route)) => {
            (route.from, route.strip, TextOrTable::Text(Parsed(route.to)))
        }
        TextOrTable::Table(route) => (route.from.0, route.strip, route.to),
    };
    let mut to = to.finish(general, calls)?;
    let invalid = |reason: &str| Error::usage(format!("route {from}: {reason}"));

    if to.listen != ListenAddress::AUTO {
        return Err(invalid("its service has no address of its own"));
    }
    match (&from, to.protocol) {
        (RouteMatch::Tcp(_), Protocol::Auto | Protocol::Tcp) => to.protocol = Protocol::Tcp,
        (RouteMatch::Tcp(_), _) => return Err(invalid("a route by port has the protocol tcp")),
        (RouteMatch::Http { .. }, Protocol::Tcp) => {
            return Err(invalid("TCP has no host and no path; route it as :PORT"));
        }
        (RouteMatch::Http { .. }, _) => {}
    }
    if strip && !matches!(&from, RouteMatch::Http { path, .. } if !path.is_empty()) {
        return Err(invalid("strip needs a path"));
    }

    // One service without instances must not take the edge away from all others.
    to.start_empty = true;
    Ok(RouteConfig { from, strip, to })
}

fn tcp_address(Listen(address): Listen) -> Result<SocketAddr, Error> {
    address
        .tcp()
        .ok_or_else(|| Error::usage(format!("edge: {address} is not an address with a port")))
}

fn networks(parsed: Vec<Parsed<Network>>) -> Vec<IpNet> {
    parsed.into_iter().map(|Parsed(it)| it.0).collect()
}
