//! `envoy.config.route.v3`: which cluster a request goes to.

use prost::Message;

use super::{HeaderValueOption, RegexMatcher, Span, StringMatcher};

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RouteConfiguration {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(in crate::xds) virtual_hosts: Vec<VirtualHost>,
    /// Off, because routes may arrive before their clusters.
    #[prost(message, optional, tag = "7")]
    pub(in crate::xds) validate_clusters: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct VirtualHost {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(in crate::xds) domains: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::xds) routes: Vec<Route>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Route {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) matches: Option<RouteMatch>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) route: Option<RouteAction>,
    #[prost(message, repeated, tag = "9")]
    pub(in crate::xds) request_headers_to_add: Vec<HeaderValueOption>,
    #[prost(message, repeated, tag = "10")]
    pub(in crate::xds) response_headers_to_add: Vec<HeaderValueOption>,
    #[prost(string, repeated, tag = "11")]
    pub(in crate::xds) response_headers_to_remove: Vec<String>,
    #[prost(string, repeated, tag = "12")]
    pub(in crate::xds) request_headers_to_remove: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RouteMatch {
    #[prost(string, optional, tag = "1")]
    pub(in crate::xds) prefix: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(in crate::xds) path: Option<String>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) case_sensitive: Option<bool>,
    #[prost(message, repeated, tag = "6")]
    pub(in crate::xds) headers: Vec<HeaderMatcher>,
    #[prost(message, repeated, tag = "7")]
    pub(in crate::xds) query_parameters: Vec<QueryParameterMatcher>,
    #[prost(message, optional, tag = "10")]
    pub(in crate::xds) safe_regex: Option<RegexMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HeaderMatcher {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(bool, optional, tag = "7")]
    pub(in crate::xds) present_match: Option<bool>,
    #[prost(bool, tag = "8")]
    pub(in crate::xds) invert_match: bool,
    #[prost(message, optional, tag = "13")]
    pub(in crate::xds) string_match: Option<StringMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct QueryParameterMatcher {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "5")]
    pub(in crate::xds) string_match: Option<StringMatcher>,
    #[prost(bool, optional, tag = "6")]
    pub(in crate::xds) present_match: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RouteAction {
    #[prost(string, optional, tag = "1")]
    pub(in crate::xds) cluster: Option<String>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) weighted_clusters: Option<WeightedCluster>,
    #[prost(string, tag = "5")]
    pub(in crate::xds) prefix_rewrite: String,
    #[prost(message, optional, tag = "8")]
    pub(in crate::xds) timeout: Option<Span>,
    #[prost(message, optional, tag = "9")]
    pub(in crate::xds) retry_policy: Option<RetryPolicy>,
    #[prost(message, repeated, tag = "15")]
    pub(in crate::xds) hash_policy: Vec<HashPolicy>,
    #[prost(message, optional, tag = "24")]
    pub(in crate::xds) idle_timeout: Option<Span>,
    #[prost(message, optional, tag = "36")]
    pub(in crate::xds) max_stream_duration: Option<MaxStreamDuration>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct WeightedCluster {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::xds) clusters: Vec<ClusterWeight>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ClusterWeight {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) weight: Option<u32>,
    #[prost(message, repeated, tag = "4")]
    pub(in crate::xds) request_headers_to_add: Vec<HeaderValueOption>,
    #[prost(message, repeated, tag = "5")]
    pub(in crate::xds) response_headers_to_add: Vec<HeaderValueOption>,
    #[prost(string, repeated, tag = "6")]
    pub(in crate::xds) response_headers_to_remove: Vec<String>,
    #[prost(string, repeated, tag = "9")]
    pub(in crate::xds) request_headers_to_remove: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RetryPolicy {
    #[prost(string, tag = "1")]
    pub(in crate::xds) retry_on: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) num_retries: Option<u32>,
    #[prost(uint32, repeated, tag = "7")]
    pub(in crate::xds) retriable_status_codes: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HashPolicy {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) header: Option<HashHeader>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) cookie: Option<HashCookie>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) connection_properties: Option<HashConnection>,
    #[prost(bool, tag = "4")]
    pub(in crate::xds) terminal: bool,
    #[prost(message, optional, tag = "5")]
    pub(in crate::xds) query_parameter: Option<HashQuery>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HashHeader {
    #[prost(string, tag = "1")]
    pub(in crate::xds) header_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HashCookie {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) ttl: Option<Span>,
    #[prost(string, tag = "3")]
    pub(in crate::xds) path: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HashConnection {
    #[prost(bool, tag = "1")]
    pub(in crate::xds) source_ip: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HashQuery {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct MaxStreamDuration {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) max_stream_duration: Option<Span>,
}

super::typed! { RouteConfiguration = "config.route.v3.RouteConfiguration" }
