//! The rules of a service that gRPC clients do not follow.
//!
//! Their libraries know no other method than POST, no query, and no changes to a request. They skip
//! such rules silently, so this node names them: in its log and metrics, and in `callboard resolve
//! -explain -client grpc`.

use callboard_proto::api::discovery_chain::{Chain, Node};
use callboard_proto::config_entry::{Algorithm, HttpMatch, LoadBalancer, Route, RouteDestination};

/// The conditions on which gRPC clients retry.
pub const GRPC_RETRIES: [&str; 5] = [
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

/// gRPC's limit for the retries of a call.
pub const GRPC_RETRY_COUNT: u32 = 4;
/// gRPC's default limit for the points of a hash ring.
const GRPC_RING_SIZE: u64 = 4096;

/// Whether a gRPC request can fulfil a condition.
pub fn can_be_grpc(http: &HttpMatch) -> bool {
    http.query_param.is_empty()
        && (http.methods.is_empty() || http.methods.iter().any(|method| method == "POST"))
}

/// The rules that gRPC clients ignore, as texts for people.
#[must_use]
pub fn ignored_by_grpc(chain: &Chain) -> Vec<String> {
    chain.nodes.values().flat_map(of_node).collect()
}

/// The rules of one node of a chain that gRPC clients ignore.
fn of_node(node: &Node) -> Vec<String> {
    let service = service(node);
    let mut found = Vec::new();

    for (number, route) in (1..).zip(&node.routes) {
        let place = format!("route {number} of service-router {service:?}");
        found.extend(of_route(&route.definition, &place));
    }
    for split in &node.splits {
        let split = &split.definition;
        let rules = [
            (split.request_headers.is_some(), "RequestHeaders"),
            (split.response_headers.is_some(), "ResponseHeaders"),
        ];
        found.extend(given(&rules, &format!("service-splitter {service:?}")));
    }
    if let Some(policy) = &node.load_balancer {
        found.extend(of_policy(policy, &format!("service-resolver {service:?}")));
    }
    found
}

fn of_route(route: &Route, place: &str) -> Vec<String> {
    let http = route
        .matches
        .as_ref()
        .and_then(|matches| matches.http.as_ref());
    let on_binary =
        http.is_some_and(|http| http.header.iter().any(|header| is_binary(&header.name)));
    let mut found = given(&[(on_binary, "a condition on a binary header")], place);

    if let Some(to) = &route.destination {
        let many_retries = format!("NumRetries above {GRPC_RETRY_COUNT}");
        let rules = [
            (to.num_retries > GRPC_RETRY_COUNT, many_retries.as_str()),
            (!to.prefix_rewrite.is_empty(), "PrefixRewrite"),
            (to.request_headers.is_some(), "RequestHeaders"),
            (to.response_headers.is_some(), "ResponseHeaders"),
            (to.idle_timeout.0 > 0, "IdleTimeout"),
            (
                has_other_retries(to),
                "RetryOn and RetryOnStatusCodes, except for gRPC's conditions,",
            ),
        ];
        found.extend(given(&rules, place));
    }
    found
}

fn of_policy(policy: &LoadBalancer, place: &str) -> Vec<String> {
    let sources = || policy.hash_policies.iter();
    let hashes_other = sources().any(|source| source.field != "header");
    let hashes_binary = sources().any(|source| is_binary(&source.field_value));
    let ring = policy.ring_hash_config.as_ref();
    let is_large = ring.is_some_and(|ring| ring.minimum_ring_size > GRPC_RING_SIZE);

    let large_ring = format!("MinimumRingSize above {GRPC_RING_SIZE}");
    let rules = [
        (hashes_other, "HashPolicies, except for headers,"),
        (hashes_binary, "a hash of a binary header"),
        (is_large, large_ring.as_str()),
        (
            policy.algorithm() == Some(Algorithm::Maglev),
            "Policy maglev (ring_hash is used)",
        ),
        (
            policy.algorithm() == Some(Algorithm::Random),
            "Policy random (round_robin is used)",
        ),
    ];
    given(&rules, place)
}

/// Names those of the `rules` that are given at a place. Each comes with whether it is.
fn given(rules: &[(bool, &str)], place: &str) -> Vec<String> {
    let given = rules.iter().filter(|(is_given, _)| *is_given);
    given
        .map(|(_, what)| format!("{what} of {place}"))
        .collect()
}

fn is_binary(header: &str) -> bool {
    header.to_ascii_lowercase().ends_with("-bin")
}

fn has_other_retries(to: &RouteDestination) -> bool {
    !to.retry_on_status_codes.is_empty()
        || to
            .retry_on
            .iter()
            .any(|on| !GRPC_RETRIES.contains(&on.as_str()))
}

/// The service that a node belongs to: its name without namespace, partition and datacenter.
fn service(node: &Node) -> &str {
    node.name.split(".default.").next().unwrap_or_default()
}
