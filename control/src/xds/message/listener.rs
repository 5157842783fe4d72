//! `envoy.config.listener.v3` and the filters of a listener.

use prost::Message;

use super::{Address, Any, ConfigSource, RouteConfiguration, Span, TransportSocket, Typed};

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Listener {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) address: Option<Address>,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::xds) filter_chains: Vec<FilterChain>,
    #[prost(int32, tag = "16")]
    pub(in crate::xds) traffic_direction: i32,
    #[prost(message, optional, tag = "19")]
    pub(in crate::xds) api_listener: Option<ApiListener>,
}

impl Listener {
    pub(in crate::xds) const INBOUND: i32 = 1;
    pub(in crate::xds) const OUTBOUND: i32 = 2;
}

/// A listener without a socket, for gRPC clients.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ApiListener {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) api_listener: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct FilterChain {
    #[prost(message, repeated, tag = "3")]
    pub(in crate::xds) filters: Vec<Filter>,
    #[prost(message, optional, tag = "6")]
    pub(in crate::xds) transport_socket: Option<TransportSocket>,
}

/// A filter of a listener or of HTTP requests.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Filter {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) typed_config: Option<Any>,
}

impl Filter {
    pub(in crate::xds) fn new(name: &str, config: &impl Typed) -> Filter {
        Filter { name: name.to_owned(), typed_config: Some(config.to_any()) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HttpConnectionManager {
    #[prost(string, tag = "2")]
    pub(in crate::xds) stat_prefix: String,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) rds: Option<Rds>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) route_config: Option<RouteConfiguration>,
    #[prost(message, repeated, tag = "5")]
    pub(in crate::xds) http_filters: Vec<Filter>,
    #[prost(int32, tag = "16")]
    pub(in crate::xds) forward_client_cert_details: i32,
    #[prost(message, optional, tag = "17")]
    pub(in crate::xds) set_current_client_cert_details: Option<ClientCertDetails>,
    #[prost(message, repeated, tag = "23")]
    pub(in crate::xds) upgrade_configs: Vec<UpgradeConfig>,
    #[prost(message, optional, tag = "24")]
    pub(in crate::xds) stream_idle_timeout: Option<Span>,
}

impl HttpConnectionManager {
    /// Replaces the caller's `x-forwarded-client-cert`.
    pub(in crate::xds) const SANITIZE_SET: i32 = 3;
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Rds {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) config_source: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    pub(in crate::xds) route_config_name: String,
}

/// The parts of a caller's certificate that the application gets.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ClientCertDetails {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) subject: Option<bool>,
    #[prost(bool, tag = "4")]
    pub(in crate::xds) dns: bool,
    #[prost(bool, tag = "5")]
    pub(in crate::xds) uri: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct UpgradeConfig {
    #[prost(string, tag = "1")]
    pub(in crate::xds) upgrade_type: String,
}

/// The last filter of HTTP requests.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Router {}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct TcpProxy {
    #[prost(string, tag = "1")]
    pub(in crate::xds) stat_prefix: String,
    #[prost(string, optional, tag = "2")]
    pub(in crate::xds) cluster: Option<String>,
}

super::typed! {
    Listener = "config.listener.v3.Listener",
    HttpConnectionManager = "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
    Router = "extensions.filters.http.router.v3.Router",
    TcpProxy = "extensions.filters.network.tcp_proxy.v3.TcpProxy",
}
