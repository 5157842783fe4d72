//! The ports that an edge should have, each with its routes. Pure.

use std::net::SocketAddr;

use callboard::internal::route::HeaderChanges;
use callboard_proto::api::traffic::EdgeRoute;

use crate::config::{EdgeConfig, HostPattern, RedirectTarget, RouteMatch, UpstreamConfig};

/// One port.
#[derive(Debug, Clone)]
pub(crate) struct PortPlan {
    /// For messages, and for a process that takes its sockets.
    pub(crate) name: String,
    pub(crate) listen: SocketAddr,
    /// None if it speaks no TLS.
    pub(crate) tls: Option<TlsVersions>,
    pub(crate) traffic: Traffic,
}

/// What a port carries.
#[derive(Debug, Clone)]
pub(crate) enum Traffic {
    Http(Vec<RoutePlan>),
    /// Plain HTTP for the routes of all ports with TLS, to which it redirects.
    Redirect,
    Tcp(Box<UpstreamConfig>),
}

/// One HTTP route.
#[derive(Debug, Clone)]
pub(crate) struct RoutePlan {
    pub(crate) host: HostPattern,
    /// Without a slash at the end; empty for all paths.
    pub(crate) path: String,
    pub(crate) strip: bool,
    pub(crate) to: Destination<Box<UpstreamConfig>>,
    pub(crate) request_headers: HeaderChanges,
    pub(crate) response_headers: HeaderChanges,
}

/// Where an HTTP route leads.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Destination<S> {
    Service(S),
    Redirect(RedirectTarget),
}

impl<S> Destination<S> {
    pub(crate) fn service(&self) -> Option<&S> {
        match self {
            Destination::Service(service) => Some(service),
            Destination::Redirect(_) => None,
        }
    }
}

/// The versions of TLS that a port accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TlsVersions {
    Both,
    Only12,
    Only13,
}

impl PortPlan {
    /// Returns the services to which it leads.
    pub(crate) fn upstreams(&self) -> Vec<&UpstreamConfig> {
        match &self.traffic {
            Traffic::Http(routes) => routes
                .iter()
                .filter_map(|route| route.to.service())
                .map(Box::as_ref)
                .collect(),
            Traffic::Redirect => Vec::new(),
            Traffic::Tcp(upstream) => vec![upstream],
        }
    }

    /// Returns its own HTTP routes.
    pub(crate) fn routes(&self) -> &[RoutePlan] {
        match &self.traffic {
            Traffic::Http(routes) => routes,
            Traffic::Redirect | Traffic::Tcp(_) => &[],
        }
    }

    /// Returns its routes as a traffic summary has them. It has bound the number `port`.
    pub(crate) fn reported_routes(&self, port: u16) -> Vec<EdgeRoute> {
        let row = |from: String, to: String, is_redirect: bool| {
            let mut row = EdgeRoute::default();
            row.from = from;
            row.to = to;
            row.is_redirect = is_redirect;
            row
        };
        if let Traffic::Tcp(upstream) = &self.traffic {
            return vec![row(format!(":{port}"), upstream.service.clone(), false)];
        }

        let rows = self.routes().iter().map(|route| {
            let from = format!("{}{}", route.host, route.path);
            match &route.to {
                Destination::Service(upstream) => row(from, upstream.service.clone(), false),
                Destination::Redirect(target) => row(from, target.to_string(), true),
            }
        });
        rows.collect()
    }

    /// Returns whether both are the same socket, whatever they carry.
    pub(crate) fn has_socket_of(&self, other: &PortPlan) -> bool {
        self.listen == other.listen && (self.listen.port() != 0 || self.name == other.name)
    }
}

/// Returns the ports of the settings. The ports of an `ingress-gateway` entry come in addition.
pub(crate) fn of_settings(config: &EdgeConfig, has_tls: bool) -> Vec<PortPlan> {
    let mut ports = Vec::new();
    let mut routes = Vec::new();
    // All HTTP routes share one port, and each TCP route has its own.
    for route in &config.routes {
        match &route.from {
            RouteMatch::Http { host, path } => routes.push(RoutePlan {
                host: host.clone(),
                path: path.clone(),
                strip: route.strip,
                to: Destination::Service(Box::new(route.to.clone())),
                request_headers: HeaderChanges::default(),
                response_headers: HeaderChanges::default(),
            }),
            RouteMatch::Tcp(listen) => ports.push(PortPlan {
                name: format!("tcp:{}", route.to.label()),
                listen: *listen,
                tls: None,
                traffic: Traffic::Tcp(Box::new(route.to.clone())),
            }),
        }
    }

    if let Some(listen) = config.listen {
        ports.push(PortPlan {
            name: if has_tls { "https" } else { "http" }.to_owned(),
            listen,
            tls: has_tls.then_some(TlsVersions::Both),
            traffic: Traffic::Http(routes),
        });
    }
    if let Some(listen) = config.listen_http {
        ports.push(PortPlan {
            name: "http".to_owned(),
            listen,
            tls: None,
            traffic: Traffic::Redirect,
        });
    }
    ports
}

/// Gives every HTTP port the redirects of the settings.
pub(crate) fn add_redirects(ports: &mut [PortPlan], config: &EdgeConfig) {
    for port in ports {
        let Traffic::Http(routes) = &mut port.traffic else {
            continue;
        };
        let redirects = config.redirects.iter().map(|redirect| RoutePlan {
            host: redirect.host.clone(),
            path: redirect.path.clone(),
            strip: true,
            to: Destination::Redirect(redirect.to.clone()),
            request_headers: HeaderChanges::default(),
            response_headers: HeaderChanges::default(),
        });
        // In front, they win over a route of an entry for the same host.
        routes.splice(..0, redirects);
    }
}
