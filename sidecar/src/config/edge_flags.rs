//! The flags that only the command `edge` has.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;

use super::edge::{EdgeLayer, Network, RedirectPort};
use super::redirect::RedirectConfig;
use super::route::RouteConfig;
use super::value::{Listen, Parsed, TextOrTable};

/// The ports and routes of an edge.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Edge")]
pub struct EdgeFlags {
    /// Route to a service, repeatable: HOST[/PATH]=SERVICE[,strip], or :PORT=SERVICE for TCP
    ///
    /// HOST may be *.example.com, or * for every host. With strip, PATH is removed from requests.
    /// SERVICE takes the settings of --upstream, such as policy=round-robin.
    ///
    /// Without a route, the edge follows the ingress-gateway entry with the name of --service.
    #[arg(
        long = "route",
        value_name = "ROUTE",
        env = "CALLBOARD_SIDECAR_ROUTES",
        value_delimiter = ';'
    )]
    routes: Vec<RouteConfig>,

    /// Route that redirects, such as www.example.com=example.com or /old=/new; repeatable
    #[arg(
        long = "redirect",
        value_name = "FROM=TO",
        env = "CALLBOARD_SIDECAR_REDIRECTS",
        value_delimiter = ';'
    )]
    redirects: Vec<RedirectConfig>,

    /// Address of the HTTP routes; :PORT is on all addresses [default: :443 with --cert-dir, else
    /// :80]
    #[arg(long, value_name = "ADDRESS:PORT", env = "CALLBOARD_SIDECAR_LISTEN")]
    listen: Option<Listen>,

    /// Address that redirects plain HTTP to HTTPS, or off [default: port 80 beside port 443]
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        env = "CALLBOARD_SIDECAR_LISTEN_HTTP"
    )]
    listen_http: Option<RedirectPort>,

    /// Directory with certificates and keys, as certbot, lego or a Kubernetes Secret lay them out
    #[arg(long, value_name = "DIR", env = "CALLBOARD_SIDECAR_CERT_DIR")]
    cert_dir: Option<PathBuf>,

    /// Address for the listeners of an ingress-gateway entry [default: all addresses]
    #[arg(long, value_name = "ADDRESS", env = "CALLBOARD_SIDECAR_BIND")]
    bind: Option<IpAddr>,

    /// Address or network of a proxy whose X-Forwarded-For and -Proto are believed, repeatable
    #[arg(
        long = "trusted-proxy",
        value_name = "NETWORK",
        env = "CALLBOARD_SIDECAR_TRUSTED_PROXIES",
        value_delimiter = ','
    )]
    trusted_proxies: Vec<Network>,

    /// Address or network of a load balancer that sends the PROXY protocol, repeatable
    #[arg(
        long,
        value_name = "NETWORK",
        env = "CALLBOARD_SIDECAR_PROXY_PROTOCOL_FROM",
        value_delimiter = ','
    )]
    proxy_protocol_from: Vec<Network>,

    /// Open connections of one client [default: 1000]
    #[arg(
        long,
        value_name = "COUNT",
        env = "CALLBOARD_SIDECAR_CLIENT_CONNECTIONS_MAX"
    )]
    client_connections_max: Option<u32>,

    /// Requests that one client has in flight [default: 1000]
    #[arg(
        long,
        value_name = "COUNT",
        env = "CALLBOARD_SIDECAR_CLIENT_REQUESTS_MAX"
    )]
    client_requests_max: Option<u32>,
}

impl EdgeFlags {
    pub(super) fn into_layer(self) -> EdgeLayer {
        let routes = self.routes.into_iter().map(Parsed);
        EdgeLayer {
            listen: self.listen,
            listen_http: self.listen_http,
            cert_dir: self.cert_dir,
            routes: routes.map(TextOrTable::Text).collect(),
            redirects: self.redirects.into_iter().map(Parsed).collect(),
            bind: self.bind,
            trusted_proxies: self.trusted_proxies.into_iter().map(Parsed).collect(),
            proxy_protocol_from: self.proxy_protocol_from.into_iter().map(Parsed).collect(),
            client_connections_max: self.client_connections_max,
            client_requests_max: self.client_requests_max,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::config::{Config, Flags};
    use crate::error::Error;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: Flags,
        #[command(flatten)]
        edge: EdgeFlags,
    }

    fn load(line: &str) -> Result<Config, Error> {
        let command = Command::parse_from(["edge"].into_iter().chain(line.split_whitespace()));
        Config::load(command.flags.with_edge(command.edge))
    }

    #[test]
    fn the_ports_of_browsers_are_the_default() {
        for (line, listen, listen_http) in [
            ("--route a=web", Some(80), None),
            ("--route a=web --cert-dir /c", Some(443), Some(80)),
            (
                "--route a=web --cert-dir /c --listen-http off",
                Some(443),
                None,
            ),
            (
                "--route a=web --cert-dir /c --listen :8443",
                Some(8443),
                None,
            ),
            ("--route :5432=db", None, None),
            ("--cert-dir /c", None, None),
        ] {
            let config = load(line).unwrap();
            assert_eq!(config.name(), Some("edge"));

            let edge = config.edge.unwrap();
            let ports = [edge.listen, edge.listen_http].map(|it| Some(it?.port()));
            assert_eq!(ports, [listen, listen_http], "{line}");
            assert!(edge.listen.is_none_or(|it| it.ip().is_unspecified()));
        }
    }

    #[test]
    fn contradicting_flags_are_refused_by_name() {
        for (line, named) in [
            ("--listen :443", "there is none"),
            ("--route a=web --listen unix:/run/a", "unix:/run/a"),
            ("--route a=web --listen-http :80", "cert_dir"),
            ("--route :1=db --cert-dir /c", "TCP route"),
            ("--route a=web --bind 127.0.0.1", "bind"),
            ("--route a=web --redirect a=b", "given twice"),
            ("--route :1=db --redirect a=b", "HTTP route"),
            ("--route a=web,strip", "strip needs a path"),
            ("--route a=web,protocol=tcp", ":PORT"),
            ("--route :1=web,protocol=http", "protocol tcp"),
            ("--route a/b=web --route A/b/=api", "given twice"),
            ("--route a=web --route :80=db", "both listen"),
            ("--route a=web,filter=(", "filter"),
            ("--route a=web --client-requests-max 0", "at least 1"),
        ] {
            let error = load(line).unwrap_err();
            assert!(error.to_string().contains(named), "{line}: {error}");
        }
    }
}
