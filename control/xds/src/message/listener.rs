//! `envoy.config.listener.v3` and the filters of a listener.

use prost::Message;

use super::{Address, Any, ConfigSource, RouteConfiguration, Span, TransportSocket, Typed};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Listener {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) address: Option<Address>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) filter_chains: Vec<FilterChain>,
    #[prost(int32, tag = "16")]
    pub(crate) traffic_direction: i32,
    #[prost(message, optional, tag = "19")]
    pub(crate) api_listener: Option<ApiListener>,
}

impl Listener {
    pub(crate) const INBOUND: i32 = 1;
    pub(crate) const OUTBOUND: i32 = 2;
}

/// A listener without a socket, for gRPC clients.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ApiListener {
    #[prost(message, optional, tag = "1")]
    pub(crate) api_listener: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FilterChain {
    #[prost(message, repeated, tag = "3")]
    pub(crate) filters: Vec<Filter>,
    #[prost(message, optional, tag = "6")]
    pub(crate) transport_socket: Option<TransportSocket>,
}

/// A filter of a listener or of HTTP requests.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Filter {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "4")]
    pub(crate) typed_config: Option<Any>,
    #[prost(message, optional, tag = "5")]
    pub(crate) config_discovery: Option<ExtensionConfigSource>,
}

impl Filter {
    pub(crate) fn new(name: &str, config: &impl Typed) -> Filter {
        Filter {
            name: name.to_owned(),
            typed_config: Some(config.to_any()),
            config_discovery: None,
        }
    }

    /// A filter whose configuration is a resource of its own (ECDS). Until that has arrived, Envoy
    /// lets nothing pass.
    pub(crate) fn discovered<T: Typed>(name: &str) -> Filter {
        let source = ExtensionConfigSource {
            config_source: Some(ConfigSource::same_stream()),
            type_urls: vec![T::URL.to_owned()],
        };
        Filter {
            name: name.to_owned(),
            typed_config: None,
            config_discovery: Some(source),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExtensionConfigSource {
    #[prost(message, optional, tag = "1")]
    pub(crate) config_source: Option<ConfigSource>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) type_urls: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpConnectionManager {
    #[prost(string, tag = "2")]
    pub(crate) stat_prefix: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) rds: Option<Rds>,
    #[prost(message, optional, tag = "4")]
    pub(crate) route_config: Option<RouteConfiguration>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) http_filters: Vec<Filter>,
    #[prost(int32, tag = "16")]
    pub(crate) forward_client_cert_details: i32,
    #[prost(message, optional, tag = "17")]
    pub(crate) set_current_client_cert_details: Option<ClientCertDetails>,
    #[prost(message, repeated, tag = "23")]
    pub(crate) upgrade_configs: Vec<UpgradeConfig>,
    #[prost(message, optional, tag = "24")]
    pub(crate) stream_idle_timeout: Option<Span>,
    #[prost(message, optional, tag = "30")]
    pub(crate) normalize_path: Option<bool>,
    #[prost(bool, tag = "33")]
    pub(crate) merge_slashes: bool,
    #[prost(message, optional, tag = "35")]
    pub(crate) common_http_protocol_options: Option<CommonHttpOptions>,
    #[prost(int32, tag = "45")]
    pub(crate) path_with_escaped_slashes_action: i32,
}

impl HttpConnectionManager {
    pub(crate) const KEEP_UNCHANGED: i32 = 1;
    pub(crate) const REJECT_REQUEST: i32 = 2;
    pub(crate) const UNESCAPE_AND_FORWARD: i32 = 4;

    /// Removes the caller's `x-forwarded-client-cert`.
    pub(crate) const SANITIZE: i32 = 0;
    /// Replaces the caller's `x-forwarded-client-cert`.
    pub(crate) const SANITIZE_SET: i32 = 3;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommonHttpOptions {
    #[prost(int32, tag = "5")]
    pub(crate) headers_with_underscores_action: i32,
}

impl CommonHttpOptions {
    pub(crate) const ALLOW: i32 = 0;
    pub(crate) const REJECT_REQUEST: i32 = 1;
    pub(crate) const DROP_HEADER: i32 = 2;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Rds {
    #[prost(message, optional, tag = "1")]
    pub(crate) config_source: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    pub(crate) route_config_name: String,
}

/// The parts of a caller's certificate that the application gets.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClientCertDetails {
    #[prost(message, optional, tag = "1")]
    pub(crate) subject: Option<bool>,
    #[prost(bool, tag = "4")]
    pub(crate) dns: bool,
    #[prost(bool, tag = "5")]
    pub(crate) uri: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpgradeConfig {
    #[prost(string, tag = "1")]
    pub(crate) upgrade_type: String,
}

/// The last filter of HTTP requests.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Router {}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TcpProxy {
    #[prost(string, tag = "1")]
    pub(crate) stat_prefix: String,
    #[prost(string, optional, tag = "2")]
    pub(crate) cluster: Option<String>,
    #[prost(message, optional, tag = "8")]
    pub(crate) idle_timeout: Option<Span>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConnectionLimit {
    #[prost(string, tag = "1")]
    pub(crate) stat_prefix: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) max_connections: Option<u64>,
}

super::typed! {
    ConnectionLimit = "extensions.filters.network.connection_limit.v3.ConnectionLimit",
    Listener = "config.listener.v3.Listener",
    HttpConnectionManager = "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
    Router = "extensions.filters.http.router.v3.Router",
    TcpProxy = "extensions.filters.network.tcp_proxy.v3.TcpProxy",
}
