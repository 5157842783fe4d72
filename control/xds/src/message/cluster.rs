//! `envoy.config.cluster.v3`: how the instances of one target are called.

use std::collections::BTreeMap;

use prost::Message;

use super::{Any, ClusterLoadAssignment, ConfigSource, Span, TransportSocket, TypedExtension};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cluster {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "28")]
    pub(crate) alt_stat_name: String,
    #[prost(int32, optional, tag = "2")]
    pub(crate) discovery_type: Option<i32>,
    #[prost(message, optional, tag = "3")]
    pub(crate) eds_cluster_config: Option<EdsClusterConfig>,
    #[prost(message, optional, tag = "4")]
    pub(crate) connect_timeout: Option<Span>,
    #[prost(int32, tag = "6")]
    pub(crate) lb_policy: i32,
    #[prost(message, optional, tag = "10")]
    pub(crate) circuit_breakers: Option<CircuitBreakers>,
    #[prost(message, optional, tag = "19")]
    pub(crate) outlier_detection: Option<OutlierDetection>,
    #[prost(message, optional, tag = "23")]
    pub(crate) ring_hash_lb_config: Option<RingHashLbConfig>,
    #[prost(message, optional, tag = "24")]
    pub(crate) transport_socket: Option<TransportSocket>,
    #[prost(message, optional, tag = "27")]
    pub(crate) common_lb_config: Option<CommonLbConfig>,
    #[prost(message, optional, tag = "33")]
    pub(crate) load_assignment: Option<ClusterLoadAssignment>,
    #[prost(btree_map = "string, message", tag = "36")]
    pub(crate) typed_extension_protocol_options: BTreeMap<String, Any>,
    #[prost(message, optional, tag = "37")]
    pub(crate) least_request_lb_config: Option<LeastRequest>,
    #[prost(message, optional, tag = "41")]
    pub(crate) load_balancing_policy: Option<LoadBalancingPolicy>,
    #[prost(int32, tag = "17")]
    pub(crate) dns_lookup_family: i32,
}

impl Cluster {
    pub(crate) const STATIC: i32 = 0;
    pub(crate) const STRICT_DNS: i32 = 1;
    pub(crate) const V4_PREFERRED: i32 = 3;
    pub(crate) const EDS: i32 = 3;
    pub(crate) const LEAST_REQUEST: i32 = 1;
    pub(crate) const RING_HASH: i32 = 2;
    pub(crate) const RANDOM: i32 = 3;
    pub(crate) const MAGLEV: i32 = 5;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct EdsClusterConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) eds_config: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    pub(crate) service_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CircuitBreakers {
    #[prost(message, repeated, tag = "1")]
    pub(crate) thresholds: Vec<Thresholds>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Thresholds {
    #[prost(message, optional, tag = "2")]
    pub(crate) max_connections: Option<u32>,
    #[prost(message, optional, tag = "3")]
    pub(crate) max_pending_requests: Option<u32>,
    #[prost(message, optional, tag = "4")]
    pub(crate) max_requests: Option<u32>,
    #[prost(message, optional, tag = "5")]
    pub(crate) max_retries: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct OutlierDetection {
    #[prost(message, optional, tag = "1")]
    pub(crate) consecutive_5xx: Option<u32>,
    #[prost(message, optional, tag = "2")]
    pub(crate) interval: Option<Span>,
    #[prost(message, optional, tag = "3")]
    pub(crate) base_ejection_time: Option<Span>,
    #[prost(message, optional, tag = "4")]
    pub(crate) max_ejection_percent: Option<u32>,
    #[prost(message, optional, tag = "5")]
    pub(crate) enforcing_consecutive_5xx: Option<u32>,
    #[prost(message, optional, tag = "6")]
    pub(crate) enforcing_success_rate: Option<u32>,
    #[prost(message, optional, tag = "16")]
    pub(crate) failure_percentage_threshold: Option<u32>,
    #[prost(message, optional, tag = "17")]
    pub(crate) enforcing_failure_percentage: Option<u32>,
    #[prost(message, optional, tag = "19")]
    pub(crate) failure_percentage_minimum_hosts: Option<u32>,
    #[prost(message, optional, tag = "20")]
    pub(crate) failure_percentage_request_volume: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RingHashLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) minimum_ring_size: Option<u64>,
    #[prost(message, optional, tag = "4")]
    pub(crate) maximum_ring_size: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CommonLbConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) healthy_panic_threshold: Option<Percent>,
    #[prost(message, optional, tag = "4")]
    pub(crate) update_merge_window: Option<Span>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Percent {
    #[prost(double, tag = "1")]
    pub(crate) value: f64,
}

/// Policies in order of preference.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LoadBalancingPolicy {
    #[prost(message, repeated, tag = "1")]
    pub(crate) policies: Vec<PolicyChoice>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PolicyChoice {
    #[prost(message, optional, tag = "4")]
    pub(crate) typed_extension_config: Option<TypedExtension>,
}

impl LoadBalancingPolicy {
    pub(crate) fn of(policies: impl IntoIterator<Item = TypedExtension>) -> LoadBalancingPolicy {
        let choice = |policy| PolicyChoice {
            typed_extension_config: Some(policy),
        };
        LoadBalancingPolicy {
            policies: policies.into_iter().map(choice).collect(),
        }
    }
}

/// The settings of least request, in a cluster and as a policy of its own.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeastRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) choice_count: Option<u32>,
}

/// Divides calls over localities by weight.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WrrLocality {
    #[prost(message, optional, tag = "1")]
    pub(crate) endpoint_picking_policy: Option<LoadBalancingPolicy>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RoundRobin {}

/// The HTTP version towards instances.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HttpProtocolOptions {
    #[prost(message, optional, tag = "3")]
    pub(crate) explicit_http_config: Option<ExplicitHttpConfig>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExplicitHttpConfig {
    #[prost(message, optional, tag = "1")]
    pub(crate) http_protocol_options: Option<()>,
    #[prost(message, optional, tag = "2")]
    pub(crate) http2_protocol_options: Option<()>,
}

super::typed! {
    Cluster = "config.cluster.v3.Cluster",
    LeastRequest = "extensions.load_balancing_policies.least_request.v3.LeastRequest",
    WrrLocality = "extensions.load_balancing_policies.wrr_locality.v3.WrrLocality",
    RoundRobin = "extensions.load_balancing_policies.round_robin.v3.RoundRobin",
    HttpProtocolOptions = "extensions.upstreams.http.v3.HttpProtocolOptions",
}
