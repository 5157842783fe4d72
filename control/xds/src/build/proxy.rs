//! The sockets of an Envoy that is the proxy of a service in the mesh: one for each upstream, and
//! one for its callers.

use std::net::IpAddr;
use std::time::Duration;

use callboard_common::envoy::ProxySettings;
use callboard_proto::config_entry::Action;
use callboard_proto::enforce::{Decision, EscapedSlashes, IncomingHttp, Underscores};
use callboard_proto::intention::ANY;

use super::cluster::http_version;
use super::input::{Input, Resource};
use super::intentions::rules;
use super::tls::for_callers;
use super::{by_routes, router};
use crate::message::{
    Address, ClientCertDetails, Cluster, ClusterLoadAssignment, CommonHttpOptions, ConnectionLimit,
    ConnectionRbac, Endpoint, Filter, FilterChain, HttpConnectionManager, LbEndpoint, Listener,
    LocalityLbEndpoints, RequestRbac, Route, RouteAction, RouteConfiguration, RouteMatch, TcpProxy,
    TypedExtension, UpgradeConfig, VirtualHost,
};

/// The cluster of the application behind the proxy.
const LOCAL: &str = "local_app";
/// The default timeout of connecting to the application.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The name of Envoy's filter for HTTP connections.
pub(super) const HTTP: &str = "envoy.filters.network.http_connection_manager";
/// The filters that enforce intentions.
const REQUEST_RBAC: &str = "envoy.filters.http.rbac";
const CONNECTION_RBAC: &str = "envoy.filters.network.rbac";

/// Builds the listener at `address` on which a sidecar proxy accepts its application's calls to one
/// upstream.
pub(crate) fn listener(input: &Input<'_>, address: Address) -> Resource {
    // The address is part of the name, because one upstream may have several listeners.
    let socket = address.socket_address.as_ref().map(|socket| {
        let port = socket.port_value.unwrap_or_default();
        format!("{}:{port}", socket.address)
    });
    let place = socket
        .or_else(|| address.pipe.as_ref().map(|pipe| pipe.path.clone()))
        .unwrap_or_default();

    // HTTP follows the routes. TCP has no requests to route, and its chain has one resolver.
    let prefix = format!(
        "upstream.{}.default.default.{}",
        input.chain.service_name, input.chain.datacenter
    );
    let filter = if input.is_http() {
        http(HttpConnectionManager {
            stat_prefix: prefix,
            http_filters: vec![router()],
            ..by_routes(input.service)
        })
    } else {
        let target = input
            .ends()
            .next()
            .map(|end| input.cluster_name(&end.resolver.target));
        tcp(TcpProxy {
            stat_prefix: prefix,
            cluster: target,
            idle_timeout: None,
        })
    };

    let listener = Listener {
        name: format!("{}:{place}", input.service),
        address: Some(address),
        filter_chains: vec![FilterChain {
            filters: vec![filter],
            transport_socket: None,
        }],
        traffic_direction: Listener::OUTBOUND,
        api_listener: None,
    };
    Resource::new(listener.name.clone(), &listener)
}

fn http(manager: HttpConnectionManager) -> Filter {
    let manager = HttpConnectionManager {
        upgrade_configs: vec![UpgradeConfig {
            upgrade_type: "websocket".to_owned(),
        }],
        ..manager
    };
    Filter::new(HTTP, &manager)
}

fn tcp(proxy: TcpProxy) -> Filter {
    Filter::new("envoy.filters.network.tcp_proxy", &proxy)
}

/// The side of a proxy that other services call.
pub(crate) struct Inbound<'a> {
    /// The proxied service.
    pub(crate) service: &'a str,
    pub(crate) settings: &'a ProxySettings,
    /// The address for callers.
    pub(crate) public: Address,
    /// The address of the application.
    pub(crate) local: Address,
    /// What the intentions of the service decide for each caller.
    pub(crate) intentions: &'a [(&'a str, Decision)],
    /// The action if no intention matches.
    pub(crate) default: Action,
    /// The SPIFFE id of a service in any datacenter.
    pub(crate) id: &'a dyn Fn(&str) -> String,
}

impl Inbound<'_> {
    /// The SPIFFE ids of the callers that may connect by TCP; `None` if callers without an
    /// intention may, too.
    pub(crate) fn allowed_callers(&self) -> Option<Vec<String>> {
        if self.settings.denies_callers {
            return Some(Vec::new());
        }
        let is_allowed =
            |(_, decision): &&(&str, Decision)| *decision == Decision::Every(Action::Allow);
        let others = self.intentions.iter().find(|(caller, _)| *caller == ANY);
        let allows_others = others
            .as_ref()
            .map_or(self.default == Action::Allow, is_allowed);
        (!allows_others).then(|| {
            self.intentions
                .iter()
                .filter(is_allowed)
                .map(|(caller, _)| (self.id)(caller))
                .collect()
        })
    }
}

/// The filters that enforce intentions. They are apart from the listener, which would close its
/// connections if it changed. Both are always built, because connections outlive a change of the
/// protocol.
pub(crate) fn intention_filters(input: &Inbound<'_>) -> [Resource; 2] {
    let (intentions, default) = if input.settings.denies_callers {
        (&[][..], Action::Deny)
    } else {
        (input.intentions, input.default)
    };
    let requests = RequestRbac {
        rules: Some(rules(intentions, default, input.id)),
    };

    // TCP has no request to match, so an intention with permissions denies the connection.
    let whole = |decision: &Decision| match decision {
        Decision::Every(action) => Decision::Every(*action),
        Decision::ByRequest(_) => Decision::Every(Action::Deny),
    };
    let intentions: Vec<_> = intentions
        .iter()
        .map(|(caller, decision)| (*caller, whole(decision)))
        .collect();
    let connections = ConnectionRbac {
        rules: Some(rules(&intentions, default, input.id)),
        stat_prefix: "connect_authz".to_owned(),
    };

    let filters = [
        TypedExtension::new(REQUEST_RBAC, &requests),
        TypedExtension::new(CONNECTION_RBAC, &connections),
    ];
    filters.map(|filter| Resource::new(filter.name.clone(), &filter))
}

/// Builds the listener on which a sidecar proxy accepts other services' calls and enforces
/// intentions, and the cluster that leads those calls to the application.
pub(crate) fn inbound(input: &Inbound<'_>) -> (Resource, Cluster) {
    let settings = input.settings;
    // The filter of the intentions comes before the one that reaches the application.
    let filters = if matches!(settings.protocol.as_str(), "http" | "http2" | "grpc") {
        let rbac = Filter::discovered::<RequestRbac>(REQUEST_RBAC);
        vec![http(HttpConnectionManager {
            stat_prefix: "public_listener".to_owned(),
            route_config: Some(all_requests(to_application(LOCAL, settings))),
            http_filters: vec![rbac, router()],
            ..request_normalization(settings.incoming_http)
        })]
    } else {
        let idle_timeout = settings.idle_timeout.map(Into::into);
        let proxy = TcpProxy {
            stat_prefix: "public_listener".to_owned(),
            cluster: Some(LOCAL.to_owned()),
            idle_timeout,
        };
        vec![
            Filter::discovered::<ConnectionRbac>(CONNECTION_RBAC),
            tcp(proxy),
        ]
    };

    // The connection limit is the first filter, so that it counts every connection.
    let limit = settings.connections_max.map(|most| {
        let limit = ConnectionLimit {
            stat_prefix: "public_listener".to_owned(),
            max_connections: Some(most.get().into()),
        };
        Filter::new("envoy.filters.network.connection_limit", &limit)
    });
    let filters = limit.into_iter().chain(filters).collect();

    let transport_socket = Some(for_callers(&settings.tls.incoming, &settings.protocol));
    let listener = Listener {
        name: format!("public_listener:{}", input.service),
        address: Some(input.public.clone()),
        filter_chains: vec![FilterChain {
            filters,
            transport_socket,
        }],
        traffic_direction: Listener::INBOUND,
        api_listener: None,
    };
    (
        Resource::new(listener.name.clone(), &listener),
        application(LOCAL, input.local.clone(), &settings.protocol, settings),
    )
}

/// The settings that prepare a request before intentions decide about it.
fn request_normalization(incoming: IncomingHttp) -> HttpConnectionManager {
    let headers_with_underscores_action = match incoming.underscores {
        Underscores::Allow => CommonHttpOptions::ALLOW,
        Underscores::Reject => CommonHttpOptions::REJECT_REQUEST,
        Underscores::Drop => CommonHttpOptions::DROP_HEADER,
    };
    HttpConnectionManager {
        forward_client_cert_details: if incoming.hides_caller {
            HttpConnectionManager::SANITIZE
        } else {
            HttpConnectionManager::SANITIZE_SET
        },
        set_current_client_cert_details: Some(ClientCertDetails {
            subject: Some(true),
            dns: true,
            uri: true,
        }),
        normalize_path: Some(true),
        merge_slashes: incoming.merges_slashes,
        path_with_escaped_slashes_action: match incoming.escaped_slashes {
            EscapedSlashes::Keep => HttpConnectionManager::KEEP_UNCHANGED,
            EscapedSlashes::Reject => HttpConnectionManager::REJECT_REQUEST,
            EscapedSlashes::Unescape => HttpConnectionManager::UNESCAPE_AND_FORWARD,
        },
        common_http_protocol_options: Some(CommonHttpOptions {
            headers_with_underscores_action,
        }),
        ..HttpConnectionManager::default()
    }
}

/// The action for requests to a cluster of the application.
pub(super) fn to_application(cluster: &str, settings: &ProxySettings) -> RouteAction {
    RouteAction {
        cluster: Some(cluster.to_owned()),
        // Zero by default: Envoy's own 15 s would cut streams, and override the longer timeout of a
        // caller.
        timeout: Some(settings.request_timeout.into()),
        idle_timeout: settings.idle_timeout.map(Into::into),
        ..RouteAction::default()
    }
}

/// The routes that lead every request of a caller to the application.
fn all_requests(action: RouteAction) -> RouteConfiguration {
    let everything = RouteMatch {
        prefix: Some("/".to_owned()),
        ..RouteMatch::default()
    };

    // Envoy sanitizes the header `x-forwarded-client-cert`. CGI and its descendants read an
    // underscore as a hyphen, so a caller could forge it in seven other spellings.
    let sign = |bit: u8| if bit == 0 { '-' } else { '_' };
    let spelling = |bits: u8| {
        format!(
            "x{}forwarded{}client{}cert",
            sign(bits & 1),
            sign(bits & 2),
            sign(bits & 4)
        )
    };
    let request_headers_to_remove = (1..8).map(spelling).collect();

    let route = Route {
        matches: Some(everything),
        route: Some(action),
        request_headers_to_remove,
        ..Route::default()
    };
    let host = VirtualHost {
        name: LOCAL.to_owned(),
        domains: vec!["*".to_owned()],
        routes: vec![route],
    };
    RouteConfiguration {
        name: LOCAL.to_owned(),
        virtual_hosts: vec![host],
        validate_clusters: None,
    }
}

/// Builds a cluster whose only endpoint is the proxy's own application at `address`.
pub(super) fn application(
    name: &str,
    address: Address,
    protocol: &str,
    settings: &ProxySettings,
) -> Cluster {
    let is_host_name = address
        .socket_address
        .as_ref()
        .is_some_and(|socket| socket.address.parse::<IpAddr>().is_err());
    let endpoint = Endpoint {
        address: Some(address),
    };
    let endpoint = LbEndpoint {
        endpoint: Some(endpoint),
        load_balancing_weight: None,
    };
    let locality = LocalityLbEndpoints {
        lb_endpoints: vec![endpoint],
        ..LocalityLbEndpoints::default()
    };

    // The application may be registered with a host name, which Envoy then resolves.
    Cluster {
        name: name.to_owned(),
        discovery_type: Some(if is_host_name {
            Cluster::STRICT_DNS
        } else {
            Cluster::STATIC
        }),
        dns_lookup_family: Cluster::V4_PREFERRED,
        connect_timeout: Some(settings.connect_timeout.unwrap_or(CONNECT_TIMEOUT).into()),
        load_assignment: Some(ClusterLoadAssignment {
            cluster_name: name.to_owned(),
            endpoints: vec![locality],
        }),
        typed_extension_protocol_options: http_version(protocol),
        ..Cluster::default()
    }
}
