//! The listeners of a proxy that need no certificate: exposed paths of the application, and Envoy's
//! metrics.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use callboard_common::envoy::ProxySettings;

use super::input::Resource;
use super::proxy::{HTTP, application, to_application};
use super::router;
use crate::message::{
    Address, Cluster, Filter, FilterChain, HttpConnectionManager, Listener, Route, RouteAction,
    RouteConfiguration, RouteMatch, VirtualHost,
};

/// The cluster of Envoy's admin page, which the bootstrap file defines.
const ADMIN: &str = "self_admin";

/// Builds the listeners of a sidecar proxy that need no client certificate, and their clusters: the
/// application's exposed paths, and Envoy's metrics. Paths are served at `bind`, from the
/// application at `host`.
pub(crate) fn exposed(
    settings: &ProxySettings,
    bind: IpAddr,
    host: &str,
) -> (Vec<Resource>, Vec<Cluster>) {
    // Paths with the same port share a listener.
    let mut routes: BTreeMap<SocketAddr, Vec<Route>> = BTreeMap::new();
    let mut clusters = Vec::new();
    for path in &settings.exposed {
        let name = format!("exposed_{}_{}", path.protocol, path.local_port);
        let route = exactly(&path.path, to_application(&name, settings));
        routes
            .entry(SocketAddr::new(bind, path.listener_port))
            .or_default()
            .push(route);
        clusters.push(application(
            &name,
            Address::of(host, path.local_port),
            &path.protocol,
            settings,
        ));
    }

    // Of Envoy's admin interface, only the metrics are served.
    if let Some(address) = settings.prometheus {
        let cluster = Some(ADMIN.to_owned());
        let prefix_rewrite = "/stats/prometheus".to_owned();
        let action = RouteAction {
            cluster,
            prefix_rewrite,
            ..RouteAction::default()
        };
        routes
            .entry(address)
            .or_default()
            .push(exactly("/metrics", action));
    }

    (
        routes
            .into_iter()
            .map(|(address, routes)| listener(address, routes))
            .collect(),
        clusters,
    )
}

fn exactly(path: &str, action: RouteAction) -> Route {
    let matches = RouteMatch {
        path: Some(path.to_owned()),
        ..RouteMatch::default()
    };
    Route {
        matches: Some(matches),
        route: Some(action),
        ..Route::default()
    }
}

fn listener(address: SocketAddr, routes: Vec<Route>) -> Resource {
    let name = format!("exposed/{address}");
    let virtual_hosts = vec![VirtualHost {
        name: name.clone(),
        domains: vec!["*".to_owned()],
        routes,
    }];
    let manager = HttpConnectionManager {
        stat_prefix: format!("exposed_{}", address.port()),
        route_config: Some(RouteConfiguration {
            name: name.clone(),
            virtual_hosts,
            validate_clusters: Some(false),
        }),
        http_filters: vec![router()],
        ..HttpConnectionManager::default()
    };

    let listener = Listener {
        name,
        address: Some(Address::of(address.ip(), address.port())),
        filter_chains: vec![FilterChain {
            filters: vec![Filter::new(HTTP, &manager)],
            transport_socket: None,
        }],
        traffic_direction: Listener::INBOUND,
        api_listener: None,
    };
    Resource::new(listener.name.clone(), &listener)
}
