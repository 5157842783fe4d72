//! Clusters: how the instances of a target are called.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_proto::config_entry::{LoadBalancer, PassiveHealthCheck, UpstreamLimits};
use callboard_proto::duration::GoDuration;

use super::input::{ClientKind, End, Input};
use crate::message::{
    CircuitBreakers, Cluster, CommonLbConfig, ConfigSource, EdsClusterConfig, ExplicitHttpConfig, HttpProtocolOptions,
    LeastRequest, LoadBalancingPolicy, OutlierDetection, Percent, RingHashLbConfig, RoundRobin, Thresholds, Typed as _,
    TypedExtension, WrrLocality,
};

/// The default number of consecutive failures after which Envoy ejects an instance.
const FAILURES: u32 = 5;
/// The default maximum share of instances that Envoy ejects, in percent. Envoy's own 10 % would eject none of nine.
const EJECTED_SHARE: u32 = 50;
/// gRPC clients eject by the share of failures in an interval, in percent.
const FAILURE_SHARE: u32 = 50;

pub(super) fn cluster(input: &Input<'_>, end: &End<'_>) -> Cluster {
    let target = &end.resolver.target;
    let (name, settings) = (input.cluster_name(target), input.settings);
    let connect_timeout = match settings.connect_timeout_ms {
        0 => time(end.resolver.connect_timeout),
        milliseconds => Some(Duration::from_millis(milliseconds)),
    };
    let source = EdsClusterConfig { eds_config: Some(ConfigSource::same_stream()), service_name: name.clone() };
    let stats = input.chain.targets.get(target).map(|target| target.name.clone()).unwrap_or_default();
    // gRPC clients avoid an instance that refuses connections by themselves; Envoy has to eject it.
    let check = settings.passive_health_check.clone().or_else(|| (!input.client.is_grpc()).then(Default::default));
    let cluster = Cluster {
        name,
        // The name under which Consul's users find a cluster in Envoy's metrics.
        alt_stat_name: if input.client.is_grpc() { String::new() } else { stats },
        discovery_type: Some(Cluster::EDS),
        eds_cluster_config: Some(source),
        connect_timeout: connect_timeout.map(Into::into),
        circuit_breakers: settings.limits.as_ref().map(circuit_breakers),
        outlier_detection: check.map(|check| outlier_detection(&check, input.client)),
        // Critical instances are never called, however many there are.
        common_lb_config: Some(CommonLbConfig { healthy_panic_threshold: Some(Percent { value: 0.0 }) }),
        typed_extension_protocol_options: http_version(&input.chain.protocol),
        ..Cluster::default()
    };
    with_policy(cluster, end.policy, input.client)
}

/// A length of time, if the entry has one.
pub(super) fn time(given: GoDuration) -> Option<Duration> {
    u64::try_from(given.0).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos)
}

/// HTTP/2 towards the instances, where they need it.
pub(super) fn http_version(protocol: &str) -> BTreeMap<String, crate::message::Any> {
    if !matches!(protocol, "http2" | "grpc") {
        return BTreeMap::new();
    }
    let version = ExplicitHttpConfig { http2_protocol_options: Some(()), ..ExplicitHttpConfig::default() };
    let options = HttpProtocolOptions { explicit_http_config: Some(version) };
    BTreeMap::from([("envoy.extensions.upstreams.http.v3.HttpProtocolOptions".to_owned(), options.to_any())])
}

fn circuit_breakers(limits: &UpstreamLimits) -> CircuitBreakers {
    let thresholds = Thresholds {
        max_connections: limits.max_connections,
        max_pending_requests: limits.max_pending_requests,
        max_requests: limits.max_concurrent_requests,
    };
    CircuitBreakers { thresholds: vec![thresholds] }
}

fn outlier_detection(check: &PassiveHealthCheck, client: ClientKind) -> OutlierDetection {
    let common = OutlierDetection {
        interval: time(check.interval).map(Into::into),
        base_ejection_time: check.base_ejection_time.and_then(time).map(Into::into),
        max_ejection_percent: check.max_ejection_percent,
        ..OutlierDetection::default()
    };
    let failures = Some(check.max_failures).filter(|failures| *failures > 0);
    if client == ClientKind::Envoy {
        return OutlierDetection {
            consecutive_5xx: failures,
            max_ejection_percent: check.max_ejection_percent.or(Some(EJECTED_SHARE)),
            enforcing_consecutive_5xx: check.enforcing_consecutive_5xx,
            ..common
        };
    }
    // gRPC clients do not count failures in a row.
    OutlierDetection {
        enforcing_success_rate: Some(0),
        failure_percentage_threshold: Some(FAILURE_SHARE),
        enforcing_failure_percentage: check.enforcing_consecutive_5xx.or(Some(100)),
        failure_percentage_minimum_hosts: Some(2),
        failure_percentage_request_volume: failures.or(Some(FAILURES)),
        ..common
    }
}

fn with_policy(cluster: Cluster, settings: Option<&LoadBalancer>, client: ClientKind) -> Cluster {
    let Some(settings) = settings else { return cluster };
    let given = |size: u64| Some(size).filter(|size| *size > 0);
    let ring = settings.ring_hash_config.as_ref().map(|ring| RingHashLbConfig {
        minimum_ring_size: given(ring.minimum_ring_size),
        maximum_ring_size: given(ring.maximum_ring_size),
    });
    let least = settings.least_request_config.as_ref().map(|least| LeastRequest {
        // gRPC and Envoy refuse fewer than two choices.
        choice_count: Some(least.choice_count.max(2)).filter(|_| least.choice_count > 0),
    });
    match (settings.policy.as_str(), client) {
        ("ring_hash", _) | ("maglev", ClientKind::Grpc | ClientKind::GrpcCore) => {
            Cluster { lb_policy: Cluster::RING_HASH, ring_hash_lb_config: ring, ..cluster }
        }
        ("maglev", ClientKind::Envoy) => Cluster { lb_policy: Cluster::MAGLEV, ..cluster },
        ("random", ClientKind::Envoy) => Cluster { lb_policy: Cluster::RANDOM, ..cluster },
        ("least_request", ClientKind::Envoy) => {
            Cluster { lb_policy: Cluster::LEAST_REQUEST, least_request_lb_config: least, ..cluster }
        }
        // Libraries without the policy take the next one of the list.
        ("least_request", ClientKind::Grpc | ClientKind::GrpcCore) => {
            let round_robin = TypedExtension::new("envoy.load_balancing_policies.round_robin", &RoundRobin {});
            let by_weight = WrrLocality { endpoint_picking_policy: Some(LoadBalancingPolicy::of([round_robin])) };
            let policies = LoadBalancingPolicy::of([
                TypedExtension::new("envoy.load_balancing_policies.least_request", &least.unwrap_or_default()),
                TypedExtension::new("envoy.load_balancing_policies.wrr_locality", &by_weight),
            ]);
            Cluster { load_balancing_policy: Some(policies), ..cluster }
        }
        _ => cluster,
    }
}
