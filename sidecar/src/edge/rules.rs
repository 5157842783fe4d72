//! What one port of the edge does, with its services open and its TLS ready.
//!
//! `server` builds the rules from a plan, and replaces them while the port stays open. Connections
//! stay too, and their next requests follow the new rules.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use callboard::internal::route::HeaderChanges;
use callboard_proto::api::traffic::EdgeRefusals;
use ipnet::IpNet;
use parking_lot::RwLock;
use rustls::ServerConfig;

use super::acme::Served;
use super::certificates::Certificates;
use super::plan::{Destination, PortPlan, RoutePlan, Traffic};
use super::refusal_log::RefusalLog;
use super::routes::RouteTable;
use crate::clients::usage::Clients;
use crate::config::{EdgeConfig, UpstreamConfig};
use crate::upstreams::directory::PerWorker;

/// One worker's part of a port.
pub(crate) struct EdgePort {
    pub(super) worker: usize,
    /// Shared by all ports and workers.
    pub(super) clients: Arc<Clients>,
    rules: RwLock<Arc<PortRules>>,
}

/// The rules of a port, shared by all workers.
pub(crate) struct PortRules {
    pub(super) tls: Option<Arc<ServerConfig>>,
    /// For the challenges of the CA.
    pub(super) acme: Option<Arc<Served>>,
    /// The service of a TCP port, which has no HTTP routes.
    pub(super) tcp: Option<PerWorker>,
    pub(super) routes: RouteTable<Arc<Route>>,
    pub(super) refusals: RefusalLog,
    pub(super) trusted_proxies: Networks,
    pub(super) proxy_protocol_from: Networks,
    pub(super) client_connections_max: u32,
    pub(super) client_requests_max: u32,
}

/// An HTTP route.
pub(crate) struct Route {
    host: String,
    /// Whether a request has taken it.
    pub(super) is_used: AtomicBool,
    /// The beginning of the path, if it is removed.
    pub(super) stripped: Option<String>,
    /// The port to which plain HTTP is redirected; none if the route needs no TLS.
    pub(super) https_port: Option<u16>,
    pub(super) to: Destination<PerWorker>,
    pub(super) request_headers: HeaderChanges,
    pub(super) response_headers: HeaderChanges,
    /// Whether responses with text are compressed.
    pub(crate) compresses: bool,
}

pub(super) struct Networks(Vec<IpNet>);

impl Networks {
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }
}

/// What the rules of all ports are built from.
pub(crate) struct Parts<'a> {
    pub(crate) config: &'a EdgeConfig,
    pub(crate) certificates: Option<&'a Arc<Certificates>>,
    pub(crate) compresses: bool,
    /// Every port, with the number that it has bound.
    pub(crate) ports: &'a [(&'a PortPlan, u16)],
    /// Returns the open upstream for each one in the plans.
    pub(crate) upstream: &'a dyn Fn(&UpstreamConfig) -> PerWorker,
}

impl Parts<'_> {
    /// Builds the rules of one port, which has bound the number `port`.
    pub(crate) fn rules(&self, plan: &PortPlan, port: u16) -> PortRules {
        let mut rules = PortRules::closed(self.config);
        rules.acme = self.certificates.and_then(|it| it.acme.clone());
        let speaks_http = !matches!(plan.traffic, Traffic::Tcp(_));
        if let (Some(versions), Some(certificates)) = (plan.tls, self.certificates) {
            rules.tls = Some(certificates.server_config(versions, speaks_http));
        }

        let routes = match &plan.traffic {
            Traffic::Tcp(upstream) => {
                rules.tcp = Some((self.upstream)(upstream));
                Vec::new()
            }
            Traffic::Http(_) => http_routes(plan, port),
            Traffic::Redirect => {
                let with_tls = self.ports.iter().filter(|(plan, _)| plan.tls.is_some());
                with_tls
                    .flat_map(|(plan, port)| http_routes(plan, *port))
                    .collect()
            }
        };
        rules.routes = RouteTable::new(routes.into_iter().map(|(plan, https_port)| {
            let route = Arc::new(self.route(plan, https_port));
            (plan.host.clone(), plan.path.clone(), route)
        }));
        rules
    }

    fn route(&self, plan: &RoutePlan, https_port: Option<u16>) -> Route {
        Route {
            host: plan.host.to_string(),
            is_used: AtomicBool::new(false),
            stripped: plan.strip.then(|| plan.path.clone()),
            https_port,
            to: match &plan.to {
                Destination::Service(service) => Destination::Service((self.upstream)(service)),
                Destination::Redirect(target) => Destination::Redirect(target.clone()),
            },
            request_headers: plan.request_headers.clone(),
            response_headers: plan.response_headers.clone(),
            compresses: self.compresses,
        }
    }
}

/// Returns the HTTP routes of a port, each with the number of that port if it has TLS.
fn http_routes(plan: &PortPlan, port: u16) -> Vec<(&RoutePlan, Option<u16>)> {
    let https_port = plan.tls.map(|_| port);
    plan.routes()
        .iter()
        .map(|route| (route, https_port))
        .collect()
}

impl PortRules {
    /// The rules of a port that leads nowhere, for the connections that outlast it.
    pub(crate) fn closed(config: &EdgeConfig) -> PortRules {
        PortRules {
            tls: None,
            acme: None,
            tcp: None,
            routes: RouteTable::new([]),
            refusals: RefusalLog::default(),
            trusted_proxies: Networks(config.trusted_proxies.clone()),
            proxy_protocol_from: Networks(config.proxy_protocol_from.clone()),
            client_connections_max: config.client_connections_max,
            client_requests_max: config.client_requests_max,
        }
    }
}

impl EdgePort {
    pub(crate) fn new(worker: usize, clients: Arc<Clients>, rules: Arc<PortRules>) -> EdgePort {
        EdgePort {
            worker,
            clients,
            rules: RwLock::new(rules),
        }
    }

    pub(super) fn rules(&self) -> Arc<PortRules> {
        Arc::clone(&self.rules.read())
    }

    pub(crate) fn set_rules(&self, rules: Arc<PortRules>) {
        *self.rules.write() = rules;
    }

    /// Adds what this port has lately refused, in all workers.
    pub(crate) fn report_refusals(&self, report: &mut EdgeRefusals) {
        let rules = self.rules();
        let routes = rules.routes.routes();
        let routes: Vec<_> = routes
            .map(|it| (it.host.clone(), it.is_used.load(Relaxed)))
            .collect();
        rules.refusals.report(&routes, report);
    }

    /// Closes unused HTTP connections to removed instances.
    pub(crate) fn close_stale_connections(&self) {
        let rules = self.rules();
        for upstream in rules.routes.routes().filter_map(|route| route.to.service()) {
            upstream[self.worker].close_stale_connections();
        }
    }
}
