//! `envoy.config.cluster.v3`: how the instances of one target are called.

use std::collections::BTreeMap;

use prost::Message;

use super::{Any, ClusterLoadAssignment, ConfigSource, Span, TransportSocket, TypedExtension};

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Cluster {
    #[prost(string, tag = "1")]
    pub(in crate::xds) name: String,
    #[prost(string, tag = "28")]
    pub(in crate::xds) alt_stat_name: String,
    #[prost(int32, optional, tag = "2")]
    pub(in crate::xds) discovery_type: Option<i32>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) eds_cluster_config: Option<EdsClusterConfig>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) connect_timeout: Option<Span>,
    #[prost(int32, tag = "6")]
    pub(in crate::xds) lb_policy: i32,
    #[prost(message, optional, tag = "10")]
    pub(in crate::xds) circuit_breakers: Option<CircuitBreakers>,
    #[prost(message, optional, tag = "19")]
    pub(in crate::xds) outlier_detection: Option<OutlierDetection>,
    #[prost(message, optional, tag = "23")]
    pub(in crate::xds) ring_hash_lb_config: Option<RingHashLbConfig>,
    #[prost(message, optional, tag = "24")]
    pub(in crate::xds) transport_socket: Option<TransportSocket>,
    #[prost(message, optional, tag = "27")]
    pub(in crate::xds) common_lb_config: Option<CommonLbConfig>,
    #[prost(message, optional, tag = "33")]
    pub(in crate::xds) load_assignment: Option<ClusterLoadAssignment>,
    #[prost(btree_map = "string, message", tag = "36")]
    pub(in crate::xds) typed_extension_protocol_options: BTreeMap<String, Any>,
    #[prost(message, optional, tag = "37")]
    pub(in crate::xds) least_request_lb_config: Option<LeastRequest>,
    #[prost(message, optional, tag = "41")]
    pub(in crate::xds) load_balancing_policy: Option<LoadBalancingPolicy>,
}

impl Cluster {
    pub(in crate::xds) const STATIC: i32 = 0;
    pub(in crate::xds) const EDS: i32 = 3;
    pub(in crate::xds) const LEAST_REQUEST: i32 = 1;
    pub(in crate::xds) const RING_HASH: i32 = 2;
    pub(in crate::xds) const RANDOM: i32 = 3;
    pub(in crate::xds) const MAGLEV: i32 = 5;
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct EdsClusterConfig {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) eds_config: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    pub(in crate::xds) service_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct CircuitBreakers {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::xds) thresholds: Vec<Thresholds>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Thresholds {
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) max_connections: Option<u32>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) max_pending_requests: Option<u32>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) max_requests: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct OutlierDetection {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) consecutive_5xx: Option<u32>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) interval: Option<Span>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) base_ejection_time: Option<Span>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) max_ejection_percent: Option<u32>,
    #[prost(message, optional, tag = "5")]
    pub(in crate::xds) enforcing_consecutive_5xx: Option<u32>,
    #[prost(message, optional, tag = "6")]
    pub(in crate::xds) enforcing_success_rate: Option<u32>,
    #[prost(message, optional, tag = "16")]
    pub(in crate::xds) failure_percentage_threshold: Option<u32>,
    #[prost(message, optional, tag = "17")]
    pub(in crate::xds) enforcing_failure_percentage: Option<u32>,
    #[prost(message, optional, tag = "19")]
    pub(in crate::xds) failure_percentage_minimum_hosts: Option<u32>,
    #[prost(message, optional, tag = "20")]
    pub(in crate::xds) failure_percentage_request_volume: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RingHashLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) minimum_ring_size: Option<u64>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) maximum_ring_size: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct CommonLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) healthy_panic_threshold: Option<Percent>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Percent {
    #[prost(double, tag = "1")]
    pub(in crate::xds) value: f64,
}

/// Policies in order of preference.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct LoadBalancingPolicy {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::xds) policies: Vec<PolicyChoice>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct PolicyChoice {
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) typed_extension_config: Option<TypedExtension>,
}

impl LoadBalancingPolicy {
    pub(in crate::xds) fn of(policies: impl IntoIterator<Item = TypedExtension>) -> LoadBalancingPolicy {
        let choice = |policy| PolicyChoice { typed_extension_config: Some(policy) };
        LoadBalancingPolicy { policies: policies.into_iter().map(choice).collect() }
    }
}

/// The settings of least request, in a cluster and as a policy of its own.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct LeastRequest {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) choice_count: Option<u32>,
}

/// Divides calls over localities by weight.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct WrrLocality {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) endpoint_picking_policy: Option<LoadBalancingPolicy>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct RoundRobin {}

/// The HTTP version towards instances.
#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct HttpProtocolOptions {
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) explicit_http_config: Option<ExplicitHttpConfig>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ExplicitHttpConfig {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) http_protocol_options: Option<()>,
    #[prost(message, optional, tag = "2")]
    pub(in crate::xds) http2_protocol_options: Option<()>,
}

super::typed! {
    Cluster = "config.cluster.v3.Cluster",
    LeastRequest = "extensions.load_balancing_policies.least_request.v3.LeastRequest",
    WrrLocality = "extensions.load_balancing_policies.wrr_locality.v3.WrrLocality",
    RoundRobin = "extensions.load_balancing_policies.round_robin.v3.RoundRobin",
    HttpProtocolOptions = "extensions.upstreams.http.v3.HttpProtocolOptions",
}
