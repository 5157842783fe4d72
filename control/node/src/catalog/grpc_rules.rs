//! The rules of a service that gRPC clients do not follow.
//!
//! Their libraries know no other method than POST, no query, and no changes to a request. They skip
//! such rules silently, so this node names them: in its log and metrics, and in `callboard resolve
//! -explain -client grpc`.

use callboard_proto::api::discovery_chain::{Chain, Node};
use callboard_proto::config_entry::{HttpMatch, RouteDestination};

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

fn of_node(node: &Node) -> Vec<String> {
    let mut found = Vec::new();
    let mut name = |is_given: bool, what: &str, place: &str| {
        if is_given {
            found.push(format!("{what} of {place}"));
        }
    };
    for (number, route) in node.routes.iter().enumerate() {
        let place = format!("route {} of service-router {:?}", number + 1, service(node));
        let http = route
            .definition
            .matches
            .as_ref()
            .and_then(|matches| matches.http.as_ref());
        let on_binary =
            http.is_some_and(|http| http.header.iter().any(|header| is_binary(&header.name)));
        name(on_binary, "a condition on a binary header", &place);
        let Some(to) = &route.definition.destination else {
            continue;
        };
        name(
            to.num_retries > GRPC_RETRY_COUNT,
            &format!("NumRetries above {GRPC_RETRY_COUNT}"),
            &place,
        );
        name(!to.prefix_rewrite.is_empty(), "PrefixRewrite", &place);
        name(to.request_headers.is_some(), "RequestHeaders", &place);
        name(to.response_headers.is_some(), "ResponseHeaders", &place);
        name(to.idle_timeout.0 > 0, "IdleTimeout", &place);
        name(
            has_other_retries(to),
            "RetryOn and RetryOnStatusCodes, except for gRPC's conditions,",
            &place,
        );
    }
    for split in &node.splits {
        let place = format!("service-splitter {:?}", service(node));
        name(
            split.definition.request_headers.is_some(),
            "RequestHeaders",
            &place,
        );
        name(
            split.definition.response_headers.is_some(),
            "ResponseHeaders",
            &place,
        );
    }
    if let Some(policy) = &node.load_balancer {
        let place = format!("service-resolver {:?}", service(node));
        let other_hash = policy
            .hash_policies
            .iter()
            .any(|source| source.field != "header");
        name(other_hash, "HashPolicies, except for headers,", &place);
        let by_binary = policy
            .hash_policies
            .iter()
            .any(|source| is_binary(&source.field_value));
        name(by_binary, "a hash of a binary header", &place);
        let is_large = policy
            .ring_hash_config
            .as_ref()
            .is_some_and(|ring| ring.minimum_ring_size > GRPC_RING_SIZE);
        name(
            is_large,
            &format!("MinimumRingSize above {GRPC_RING_SIZE}"),
            &place,
        );
        name(
            policy.policy == "maglev",
            "Policy maglev (ring_hash is used)",
            &place,
        );
        name(
            policy.policy == "random",
            "Policy random (round_robin is used)",
            &place,
        );
    }
    found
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
