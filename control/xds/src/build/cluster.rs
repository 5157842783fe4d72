//! Clusters: how the instances of a target are called.

use std::collections::BTreeMap;
use std::time::Duration;

use callboard_proto::config_entry::{Algorithm, LoadBalancer, PassiveHealthCheck, UpstreamLimits};
use callboard_proto::duration::GoDuration;

use super::input::{ChainEnd, ClientKind, Input};
use crate::message::{
    CircuitBreakers, Cluster, CommonLbConfig, ConfigSource, EdsClusterConfig, ExplicitHttpConfig,
    HttpProtocolOptions, LeastRequest, LoadBalancingPolicy, OutlierDetection, Percent,
    RingHashLbConfig, RoundRobin, Thresholds, Typed as _, TypedExtension, WrrLocality,
};

/// The default number of consecutive failures after which Envoy ejects an instance.
const FAILURES: u32 = 5;
/// The default maximum share of instances that are ejected, in percent. The clients' own 10 % would
/// eject none of nine.
const EJECTED_SHARE: u32 = 50;
/// The same with a failover: Envoy calls a failing instance until it is ejected.
const EJECTED_SHARE_WITH_FAILOVER: u32 = 99;
/// gRPC clients eject by the share of failures in an interval, in percent.
const FAILURE_SHARE: u32 = 50;
/// Stands for no limit of concurrent calls. Without a value, gRPC fails calls above 1,024; Java's
/// integers are signed.
const UNLIMITED: u32 = i32::MAX.cast_unsigned();
/// The clients' default for the minimum size of a ring. They reject a maximum below the minimum.
const RING_SIZE: u64 = 1024;
/// The maximum number of instances that least request compares. Envoy draws that many for each
/// request.
const CHOICES_MAX: u32 = 100;
/// The longest duration that is sent, ten years. Clients reject or miscalculate much longer ones.
const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Builds the xDS cluster for the target of one resolver in a discovery chain. Its endpoints are
/// sent separately, by EDS.
pub(super) fn cluster(input: &Input<'_>, end: &ChainEnd<'_>) -> Cluster {
    let target = &end.resolver.target;
    let name = input.cluster_name(target);
    let settings = input.settings;
    let connect_timeout = match settings.connect_timeout_ms {
        0 => time(end.resolver.connect_timeout),
        milliseconds => Some(Duration::from_millis(milliseconds).min(FOREVER)),
    };
    let eds_config = EdsClusterConfig {
        eds_config: Some(ConfigSource::same_stream()),
        service_name: name.clone(),
    };
    let stat_name = input
        .chain
        .targets
        .get(target)
        .map(|target| target.name.clone())
        .unwrap_or_default();

    // gRPC clients avoid an instance that refuses connections by themselves; Envoy has to eject it.
    let check = settings
        .passive_health_check
        .clone()
        .or_else(|| (!input.client.is_grpc()).then(Default::default));
    let has_failover = end.resolver.failover.is_some();
    // Calls reach a failover target only as instances of this one are ejected, so with a failover
    // nearly all instances may be ejected.
    let ejected_share = if has_failover {
        EJECTED_SHARE_WITH_FAILOVER
    } else {
        EJECTED_SHARE
    };

    let cluster = Cluster {
        name,
        // The name under which Consul's users find a cluster in Envoy's metrics.
        alt_stat_name: if input.client.is_grpc() {
            String::new()
        } else {
            stat_name
        },
        discovery_type: Some(Cluster::EDS),
        eds_cluster_config: Some(eds_config),
        connect_timeout: connect_timeout.map(Into::into),
        circuit_breakers: circuit_breakers(settings.limits.as_ref(), input.client, has_failover),
        outlier_detection: check
            .map(|check| outlier_detection(&check, ejected_share, input.client)),
        common_lb_config: Some(CommonLbConfig {
            // Critical instances are never called, however many there are.
            healthy_panic_threshold: Some(Percent { value: 0.0 }),
            // Without this, Envoy would go on calling an ejected instance for up to a second.
            update_merge_window: Some(Duration::ZERO.into()),
        }),
        typed_extension_protocol_options: http_version(&input.chain.protocol),
        ..Cluster::default()
    };
    with_policy(cluster, end.policy, input.client)
}

/// A length of time, if the entry has one. Clients round down to milliseconds, and 0 has another
/// meaning.
pub(super) fn time(given: GoDuration) -> Option<Duration> {
    let nanos = u64::try_from(given.0).ok().filter(|nanos| *nanos > 0)?;
    Some(Duration::from_nanos(nanos).clamp(Duration::from_millis(1), FOREVER))
}

/// HTTP/2 towards the instances, where they need it.
pub(super) fn http_version(protocol: &str) -> BTreeMap<String, crate::message::Any> {
    if !matches!(protocol, "http2" | "grpc") {
        return BTreeMap::new();
    }
    let version = ExplicitHttpConfig {
        http2_protocol_options: Some(()),
        ..ExplicitHttpConfig::default()
    };
    let options = HttpProtocolOptions {
        explicit_http_config: Some(version),
    };
    BTreeMap::from([(
        "envoy.extensions.upstreams.http.v3.HttpProtocolOptions".to_owned(),
        options.to_any(),
    )])
}

fn circuit_breakers(
    limits: Option<&UpstreamLimits>,
    client: ClientKind,
    has_failover: bool,
) -> Option<CircuitBreakers> {
    let limits = limits
        .cloned()
        .or_else(|| (client.is_grpc() || has_failover).then(Default::default))?;
    // In an entry, 0 stands for the default. A client would refuse every call.
    let given = |limit: Option<u32>| {
        limit
            .filter(|limit| *limit > 0)
            .map(|limit| limit.min(UNLIMITED))
    };
    let thresholds = Thresholds {
        max_connections: given(limits.max_connections),
        max_pending_requests: given(limits.max_pending_requests),
        max_requests: given(limits.max_concurrent_requests)
            .or(client.is_grpc().then_some(UNLIMITED)),
        // When a target dies, every call needs a retry. Envoy allows three at a time.
        max_retries: has_failover.then_some(UNLIMITED),
    };
    Some(CircuitBreakers {
        thresholds: vec![thresholds],
    })
}

/// When a client ejects an instance. `ejected_share` applies unless the check names a maximum.
fn outlier_detection(
    check: &PassiveHealthCheck,
    ejected_share: u32,
    client: ClientKind,
) -> OutlierDetection {
    let common = OutlierDetection {
        interval: time(check.interval).map(Into::into),
        base_ejection_time: check.base_ejection_time.and_then(time).map(Into::into),
        max_ejection_percent: check.max_ejection_percent.or(Some(ejected_share)),
        ..OutlierDetection::default()
    };
    let failures = Some(check.max_failures).filter(|failures| *failures > 0);
    if client == ClientKind::Envoy {
        return OutlierDetection {
            consecutive_5xx: failures,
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

/// Adds the balancing policy, or the nearest one that the client knows. Without one, clients use
/// round robin.
fn with_policy(cluster: Cluster, settings: Option<&LoadBalancer>, client: ClientKind) -> Cluster {
    let Some(settings) = settings else {
        return cluster;
    };

    // In an entry, 0 stands for the default.
    let given = |size: u64| Some(size).filter(|size| *size > 0);
    let ring = settings
        .ring_hash_config
        .as_ref()
        .map(|ring| RingHashLbConfig {
            // Clients reject a maximum below their default minimum, so that is lowered too.
            minimum_ring_size: given(ring.minimum_ring_size)
                .or(given(ring.maximum_ring_size).filter(|size| *size < RING_SIZE)),
            maximum_ring_size: given(ring.maximum_ring_size),
        });
    let least = settings
        .least_request_config
        .as_ref()
        .map(|least| LeastRequest {
            // gRPC and Envoy refuse fewer than two choices.
            choice_count: (least.choice_count > 0)
                .then(|| least.choice_count.clamp(2, CHOICES_MAX)),
        });

    match (
        settings.algorithm().unwrap_or(Algorithm::RoundRobin),
        client,
    ) {
        (Algorithm::RingHash, _) | (Algorithm::Maglev, ClientKind::Grpc | ClientKind::GrpcCore) => {
            Cluster {
                lb_policy: Cluster::RING_HASH,
                ring_hash_lb_config: ring,
                ..cluster
            }
        }
        (Algorithm::Maglev, ClientKind::Envoy) => Cluster {
            lb_policy: Cluster::MAGLEV,
            ..cluster
        },
        (Algorithm::Random, ClientKind::Envoy) => Cluster {
            lb_policy: Cluster::RANDOM,
            ..cluster
        },
        (Algorithm::LeastRequest, ClientKind::Envoy) => Cluster {
            lb_policy: Cluster::LEAST_REQUEST,
            least_request_lb_config: least,
            ..cluster
        },
        // Libraries without the policy take the next one of the list.
        (Algorithm::LeastRequest, ClientKind::Grpc | ClientKind::GrpcCore) => {
            let round_robin =
                TypedExtension::new("envoy.load_balancing_policies.round_robin", &RoundRobin {});
            let by_weight = WrrLocality {
                endpoint_picking_policy: Some(LoadBalancingPolicy::of([round_robin])),
            };
            let policies = LoadBalancingPolicy::of([
                TypedExtension::new(
                    "envoy.load_balancing_policies.least_request",
                    &least.unwrap_or_default(),
                ),
                TypedExtension::new("envoy.load_balancing_policies.wrr_locality", &by_weight),
            ]);
            Cluster {
                load_balancing_policy: Some(policies),
                ..cluster
            }
        }
        (Algorithm::RoundRobin, _)
        | (Algorithm::Random, ClientKind::Grpc | ClientKind::GrpcCore) => cluster,
    }
}
