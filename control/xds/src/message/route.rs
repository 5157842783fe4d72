//! `envoy.config.route.v3`: which cluster a request goes to.

use prost::Message;

use super::{Any, HeaderValueOption, RegexMatcher, Span, StringMatcher};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RouteConfiguration {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) virtual_hosts: Vec<VirtualHost>,
    /// Off, because routes may arrive before their clusters.
    #[prost(message, optional, tag = "7")]
    pub(crate) validate_clusters: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VirtualHost {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(crate) domains: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) routes: Vec<Route>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Route {
    #[prost(message, optional, tag = "1")]
    pub(crate) matches: Option<RouteMatch>,
    #[prost(message, optional, tag = "2")]
    pub(crate) route: Option<RouteAction>,
    #[prost(message, repeated, tag = "9")]
    pub(crate) request_headers_to_add: Vec<HeaderValueOption>,
    #[prost(message, repeated, tag = "10")]
    pub(crate) response_headers_to_add: Vec<HeaderValueOption>,
    #[prost(string, repeated, tag = "11")]
    pub(crate) response_headers_to_remove: Vec<String>,
    #[prost(string, repeated, tag = "12")]
    pub(crate) request_headers_to_remove: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RouteMatch {
    #[prost(string, optional, tag = "1")]
    pub(crate) prefix: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(crate) path: Option<String>,
    #[prost(message, optional, tag = "4")]
    pub(crate) case_sensitive: Option<bool>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) headers: Vec<HeaderMatcher>,
    #[prost(message, repeated, tag = "7")]
    pub(crate) query_parameters: Vec<QueryParameterMatcher>,
    #[prost(message, optional, tag = "10")]
    pub(crate) safe_regex: Option<RegexMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HeaderMatcher {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bool, optional, tag = "7")]
    pub(crate) present_match: Option<bool>,
    #[prost(bool, tag = "8")]
    pub(crate) invert_match: bool,
    #[prost(message, optional, tag = "13")]
    pub(crate) string_match: Option<StringMatcher>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueryParameterMatcher {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) string_match: Option<StringMatcher>,
    #[prost(bool, optional, tag = "6")]
    pub(crate) present_match: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RouteAction {
    #[prost(string, optional, tag = "1")]
    pub(crate) cluster: Option<String>,
    #[prost(message, optional, tag = "3")]
    pub(crate) weighted_clusters: Option<WeightedCluster>,
    #[prost(string, tag = "5")]
    pub(crate) prefix_rewrite: String,
    #[prost(message, optional, tag = "8")]
    pub(crate) timeout: Option<Span>,
    #[prost(message, optional, tag = "9")]
    pub(crate) retry_policy: Option<RetryPolicy>,
    #[prost(message, repeated, tag = "15")]
    pub(crate) hash_policy: Vec<HashPolicy>,
    #[prost(message, optional, tag = "24")]
    pub(crate) idle_timeout: Option<Span>,
    #[prost(message, optional, tag = "36")]
    pub(crate) max_stream_duration: Option<MaxStreamDuration>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WeightedCluster {
    #[prost(message, repeated, tag = "1")]
    pub(crate) clusters: Vec<ClusterWeight>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClusterWeight {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) weight: Option<u32>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) request_headers_to_add: Vec<HeaderValueOption>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) response_headers_to_add: Vec<HeaderValueOption>,
    #[prost(string, repeated, tag = "6")]
    pub(crate) response_headers_to_remove: Vec<String>,
    #[prost(string, repeated, tag = "9")]
    pub(crate) request_headers_to_remove: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RetryPolicy {
    #[prost(string, tag = "1")]
    pub(crate) retry_on: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) num_retries: Option<u32>,
    #[prost(message, optional, tag = "4")]
    pub(crate) retry_priority: Option<RetryPlugin>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) retry_host_predicate: Vec<RetryPlugin>,
    #[prost(int64, tag = "6")]
    pub(crate) host_selection_retry_max_attempts: i64,
    #[prost(uint32, repeated, tag = "7")]
    pub(crate) retriable_status_codes: Vec<u32>,
}

/// `RetryPriority` or `RetryHostPredicate`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RetryPlugin {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) typed_config: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PreviousPriorities {
    #[prost(int32, tag = "1")]
    pub(crate) update_frequency: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PreviousHosts {}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HashPolicy {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<HashHeader>,
    #[prost(message, optional, tag = "2")]
    pub(crate) cookie: Option<HashCookie>,
    #[prost(message, optional, tag = "3")]
    pub(crate) connection_properties: Option<HashConnection>,
    #[prost(bool, tag = "4")]
    pub(crate) terminal: bool,
    #[prost(message, optional, tag = "5")]
    pub(crate) query_parameter: Option<HashQuery>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HashHeader {
    #[prost(string, tag = "1")]
    pub(crate) header_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HashCookie {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) ttl: Option<Span>,
    #[prost(string, tag = "3")]
    pub(crate) path: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HashConnection {
    #[prost(bool, tag = "1")]
    pub(crate) source_ip: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HashQuery {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MaxStreamDuration {
    #[prost(message, optional, tag = "1")]
    pub(crate) max_stream_duration: Option<Span>,
}

super::typed! {
    RouteConfiguration = "config.route.v3.RouteConfiguration",
    PreviousPriorities = "extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig",
    PreviousHosts = "extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate",
}
