//! Builds the resources of one called service from its compiled discovery chain and its instances.
//! Pure: the same input gives the same bytes.
//!
//! | Resource | Name | Contents |
//! | --- | --- | --- |
//! | listener | the service | a reference to the routes |
//! | routes | the service | the router and the splitters of the chain |
//! | cluster | `SERVICE/TARGET` | a resolver of the chain: timeouts, policy, limits |
//! | endpoints | `SERVICE/TARGET` | the instances of the target, then those of its failover targets |

mod cluster;
mod endpoints;
mod exposed;
#[cfg(test)]
mod generated_rules;
mod input;
mod intentions;
mod proxy;
mod routes;
#[cfg(test)]
mod routes_tests;
mod tls;

pub(crate) use self::exposed::exposed;
pub(crate) use self::input::{Backend, ClientKind, Input, Resource};
pub(crate) use self::proxy::{Inbound, inbound, intention_filters, listener as upstream_listener};
pub(crate) use self::tls::{ANY_DATACENTER, secrets, tcp_callers, with_tls};
use crate::message::{
    ApiListener, Cluster, ConfigSource, EdsClusterConfig, Filter, HttpConnectionManager, Listener,
    Rds, RouteConfiguration, Router, Typed, VirtualHost,
};

/// The resources of one called service.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Resources {
    pub(crate) listener: Option<Resource>,
    pub(crate) routes: Option<Resource>,
    pub(crate) clusters: Vec<Cluster>,
    pub(crate) endpoints: Vec<Resource>,
}

/// Builds the xDS resources with which a client calls one service. Each *end* of the service's
/// discovery chain, which is a resolver, becomes a cluster with its endpoints.
pub(crate) fn build(input: &Input<'_>) -> Resources {
    let clusters = input
        .ends()
        .map(|end| cluster::cluster(input, &end))
        .collect();
    let endpoints = input.ends().map(|end| {
        let assignment = endpoints::assignment(input, &end);
        Resource::new(assignment.cluster_name.clone(), &assignment)
    });

    // Only HTTP needs routes, because a TCP listener names its cluster itself.
    let routes = input.is_http().then(|| {
        let host = VirtualHost {
            name: input.service.to_owned(),
            domains: vec!["*".to_owned()],
            routes: routes::routes(input),
        };
        let routes = RouteConfiguration {
            name: input.service.to_owned(),
            virtual_hosts: vec![host],
            // Routes may arrive before their clusters, and must not be rejected for that.
            validate_clusters: Some(false),
        };
        Resource::new(input.service, &routes)
    });

    // The listener of an Envoy depends on its registration, and is built for each proxy.
    Resources {
        listener: input
            .client
            .is_grpc()
            .then(|| api_listener(input.service, input.service)),
        routes,
        clusters,
        endpoints: endpoints.collect(),
    }
}

/// A cluster without rules, so that a client keeps the one that it has under this name.
pub(crate) fn plain_cluster(name: &str) -> Cluster {
    let source = EdsClusterConfig {
        eds_config: Some(ConfigSource::same_stream()),
        service_name: name.to_owned(),
    };
    Cluster {
        name: name.to_owned(),
        discovery_type: Some(Cluster::EDS),
        eds_cluster_config: Some(source),
        ..Cluster::default()
    }
}

/// The listener that a gRPC client asks for by `name`: the service, perhaps with a port.
pub(crate) fn api_listener(name: &str, service: &str) -> Resource {
    let manager = HttpConnectionManager {
        http_filters: vec![router()],
        ..by_routes(service)
    };
    let api_listener = ApiListener {
        api_listener: Some(manager.to_any()),
    };
    Resource::new(
        name,
        &Listener {
            name: name.to_owned(),
            api_listener: Some(api_listener),
            ..Listener::default()
        },
    )
}

/// A connection manager that takes the routes of a service from the same stream.
fn by_routes(service: &str) -> HttpConnectionManager {
    let rds = Rds {
        config_source: Some(ConfigSource::same_stream()),
        route_config_name: service.to_owned(),
    };
    HttpConnectionManager {
        stat_prefix: service.to_owned(),
        rds: Some(rds),
        ..HttpConnectionManager::default()
    }
}

fn router() -> Filter {
    Filter::new("envoy.filters.http.router", &Router {})
}
