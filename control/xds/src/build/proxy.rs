//! The sockets of an Envoy that is the proxy of a service in the mesh: one for each upstream, and one for its callers.

use callboard_proto::config_entry::Action;
use callboard_proto::intention::Intention;

use super::cluster::http_version;
use super::input::{Input, Resource};
use super::intentions::rules;
use super::{by_routes, router};
use crate::message::{
    Address, CertificateValidationContext, ClientCertDetails, Cluster, ClusterLoadAssignment, CommonTlsContext,
    ConnectionRbac, DownstreamTlsContext, Endpoint, Filter, FilterChain, HttpConnectionManager, LbEndpoint, Listener,
    LocalityLbEndpoints, RequestRbac, Route, RouteAction, RouteConfiguration, RouteMatch, Span, StringMatcher,
    SubjectAltNameMatcher, TcpProxy, TlsCertificate, TransportSocket, Typed, UpgradeConfig, UpstreamTlsContext,
    VirtualHost,
};

/// The cluster of the application behind the proxy.
const LOCAL: &str = "local_app";
/// The name of Envoy's TLS transport socket.
const TLS: &str = "envoy.transport_sockets.tls";

/// The certificates of the proxied service, and the parts of its SPIFFE ids.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Certificates<'a> {
    /// The certificate of the service and its issuers, PEM.
    pub(crate) chain: &'a str,
    pub(crate) key: &'a str,
    /// The roots, PEM.
    pub(crate) roots: &'a str,
}

impl Certificates<'_> {
    /// The common settings; the peer is one of the services with these SPIFFE ids, or any.
    fn context(self, peers: &[String], protocol: &str) -> CommonTlsContext {
        let san = |id: &String| SubjectAltNameMatcher {
            san_type: SubjectAltNameMatcher::URI,
            matcher: Some(StringMatcher { exact: Some(id.clone()), ignore_case: true, ..StringMatcher::default() }),
        };
        let certificate =
            TlsCertificate { certificate_chain: Some(self.chain.into()), private_key: Some(self.key.into()) };
        CommonTlsContext {
            tls_certificates: vec![certificate],
            validation_context: Some(CertificateValidationContext {
                trusted_ca: Some(self.roots.into()),
                match_typed_subject_alt_names: peers.iter().map(san).collect(),
            }),
            alpn_protocols: if is_http2(protocol) { vec!["h2".to_owned()] } else { Vec::new() },
        }
    }
}

fn is_http2(protocol: &str) -> bool {
    matches!(protocol, "http2" | "grpc")
}

fn is_http(protocol: &str) -> bool {
    protocol == "http" || is_http2(protocol)
}

fn tls(context: &impl Typed) -> TransportSocket {
    TransportSocket { name: TLS.to_owned(), typed_config: Some(context.to_any()) }
}

/// A cluster whose instances are called with mutual TLS, and have to be one of `peers`.
pub(crate) fn with_tls(
    cluster: Cluster,
    certificates: Certificates<'_>,
    peers: &[String],
    sni: &str,
    protocol: &str,
) -> Cluster {
    let context =
        UpstreamTlsContext { common_tls_context: Some(certificates.context(peers, protocol)), sni: sni.to_owned() };
    Cluster { transport_socket: Some(tls(&context)), ..cluster }
}

/// The socket for the application's calls to an upstream.
pub(crate) fn listener(input: &Input<'_>, address: Address) -> Resource {
    let socket = address.socket_address.as_ref().map(|socket| {
        let port = socket.port_value.unwrap_or_default();
        format!("{}:{port}", socket.address)
    });
    let place = socket.or_else(|| address.pipe.as_ref().map(|pipe| pipe.path.clone())).unwrap_or_default();
    let prefix = format!("upstream.{}.default.default.{}", input.service, input.chain.datacenter);
    let filter = if input.is_http() {
        http(HttpConnectionManager { stat_prefix: prefix, http_filters: vec![router()], ..by_routes(input.service) })
    } else {
        let target = input.ends().next().map(|end| input.cluster_name(&end.resolver.target));
        tcp(TcpProxy { stat_prefix: prefix, cluster: target })
    };
    let listener = Listener {
        name: format!("{}:{place}", input.service),
        address: Some(address),
        filter_chains: vec![FilterChain { filters: vec![filter], transport_socket: None }],
        traffic_direction: Listener::OUTBOUND,
        api_listener: None,
    };
    Resource::new(listener.name.clone(), &listener)
}

fn http(manager: HttpConnectionManager) -> Filter {
    let manager = HttpConnectionManager {
        upgrade_configs: vec![UpgradeConfig { upgrade_type: "websocket".to_owned() }],
        ..manager
    };
    Filter::new("envoy.filters.network.http_connection_manager", &manager)
}

fn tcp(proxy: TcpProxy) -> Filter {
    Filter::new("envoy.filters.network.tcp_proxy", &proxy)
}

/// The side of a proxy that other services call.
pub(crate) struct Inbound<'a> {
    /// The proxied service.
    pub(crate) service: &'a str,
    pub(crate) protocol: &'a str,
    /// The address for callers.
    pub(crate) public: Address,
    /// The address of the application.
    pub(crate) local: Address,
    pub(crate) certificates: Certificates<'a>,
    /// The intentions for the service, by precedence.
    pub(crate) intentions: &'a [Intention<'a>],
    /// The action if no intention matches.
    pub(crate) default: Action,
    /// The SPIFFE id of a service.
    pub(crate) id: &'a dyn Fn(&str) -> String,
}

/// The listener for callers, and the cluster of the application.
pub(crate) fn inbound(input: &Inbound<'_>) -> (Resource, Cluster) {
    let rules = rules(input.intentions, input.default, input.id);
    let filters = if is_http(input.protocol) {
        let rbac = Filter::new("envoy.filters.http.rbac", &RequestRbac { rules: Some(rules) });
        vec![http(HttpConnectionManager {
            stat_prefix: "public_listener".to_owned(),
            route_config: Some(to_application(input.protocol)),
            http_filters: vec![rbac, router()],
            forward_client_cert_details: HttpConnectionManager::SANITIZE_SET,
            set_current_client_cert_details: Some(ClientCertDetails { subject: Some(true), dns: true, uri: true }),
            ..HttpConnectionManager::default()
        })]
    } else {
        let rbac = ConnectionRbac { rules: Some(rules), stat_prefix: "connect_authz".to_owned() };
        let proxy = TcpProxy { stat_prefix: "public_listener".to_owned(), cluster: Some(LOCAL.to_owned()) };
        vec![Filter::new("envoy.filters.network.rbac", &rbac), tcp(proxy)]
    };
    let context = DownstreamTlsContext {
        common_tls_context: Some(input.certificates.context(&[], input.protocol)),
        require_client_certificate: Some(true),
    };
    let listener = Listener {
        name: format!("public_listener:{}", input.service),
        address: Some(input.public.clone()),
        filter_chains: vec![FilterChain { filters, transport_socket: Some(tls(&context)) }],
        traffic_direction: Listener::INBOUND,
        api_listener: None,
    };
    (Resource::new(listener.name.clone(), &listener), application(input))
}

fn to_application(protocol: &str) -> RouteConfiguration {
    let action = RouteAction {
        cluster: Some(LOCAL.to_owned()),
        // Without a timeout, Envoy ends requests after 15 s, which would cut the streams of gRPC.
        timeout: (protocol == "grpc").then(Span::default),
        ..RouteAction::default()
    };
    let everything = RouteMatch { prefix: Some("/".to_owned()), ..RouteMatch::default() };
    let route = Route { matches: Some(everything), route: Some(action), ..Route::default() };
    let host = VirtualHost { name: LOCAL.to_owned(), domains: vec!["*".to_owned()], routes: vec![route] };
    RouteConfiguration { name: LOCAL.to_owned(), virtual_hosts: vec![host], validate_clusters: None }
}

fn application(input: &Inbound<'_>) -> Cluster {
    let endpoint = Endpoint { address: Some(input.local.clone()) };
    let endpoint = LbEndpoint { endpoint: Some(endpoint), load_balancing_weight: None };
    let locality = LocalityLbEndpoints { lb_endpoints: vec![endpoint], ..LocalityLbEndpoints::default() };
    Cluster {
        name: LOCAL.to_owned(),
        discovery_type: Some(Cluster::STATIC),
        connect_timeout: Some(std::time::Duration::from_secs(5).into()),
        load_assignment: Some(ClusterLoadAssignment { cluster_name: LOCAL.to_owned(), endpoints: vec![locality] }),
        typed_extension_protocol_options: http_version(input.protocol),
        ..Cluster::default()
    }
}
