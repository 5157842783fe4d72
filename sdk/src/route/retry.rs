//! Converts the retry settings of a route into a [`RetryPolicy`].

use callboard_proto::config_entry::RouteDestination;

use crate::retry::RetryPolicy;

/// Compiles the retry settings; none when there are none, so that the application's policy applies.
/// A route that `names_methods` has a condition on the method, and so declares that its requests
/// may be repeated.
pub(super) fn policy(entry: &RouteDestination, names_methods: bool) -> Option<RetryPolicy> {
    let has_conditions = entry.retry_on_connect_failure
        || !entry.retry_on.is_empty()
        || !entry.retry_on_status_codes.is_empty();
    if entry.num_retries == 0 && !has_conditions {
        return None;
    }

    // Conditions without a number mean one retry, as in Envoy.
    let retries = usize::try_from(entry.num_retries)
        .unwrap_or(usize::MAX)
        .max(1);
    // A number without conditions keeps the default conditions.
    let mut policy = RetryPolicy {
        attempts_max: retries.saturating_add(1),
        on_connect: !has_conditions || entry.retry_on_connect_failure,
        on_broken: !has_conditions,
        on_statuses: entry.retry_on_status_codes.clone(),
        any_method: names_methods,
        ..RetryPolicy::default()
    };

    for condition in &entry.retry_on {
        add_condition(&mut policy, condition);
    }
    // Conditions may overlap, as `5xx` and `gateway-error` do.
    policy.on_statuses.sort_unstable();
    policy.on_statuses.dedup();
    Some(policy)
}

/// Adds one of Envoy's `retry_on` conditions.
fn add_condition(policy: &mut RetryPolicy, condition: &str) {
    match condition {
        "5xx" => {
            policy.on_connect = true;
            policy.on_broken = true;
            policy.on_statuses.extend(500..=599);
        }
        "gateway-error" => policy.on_statuses.extend([502, 503, 504]),
        "reset" | "reset-before-request" | "refused-stream" => policy.on_broken = true,
        "connect-failure" => policy.on_connect = true,
        "retriable-4xx" => policy.on_statuses.push(409),
        "envoy-ratelimited" => policy.on_statuses.push(429),

        // The status codes of gRPC.
        "cancelled" => policy.on_grpc.push(1),
        "deadline-exceeded" => policy.on_grpc.push(4),
        "resource-exhausted" => policy.on_grpc.push(8),
        "internal" => policy.on_grpc.push(13),
        "unavailable" => policy.on_grpc.push(14),

        // A condition of a newer server. The others still apply.
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn of(entry: Value) -> Option<RetryPolicy> {
        policy(&serde_json::from_value(entry).unwrap(), false)
    }

    #[test]
    fn conditions_are_converted() {
        assert_eq!(of(json!({})), None, "the application's own policy holds");
        let bare = of(json!({"NumRetries": 4})).unwrap();
        assert_eq!(
            bare,
            RetryPolicy {
                attempts_max: 5,
                ..RetryPolicy::default()
            }
        );
        let statuses = of(json!({"RetryOnStatusCodes": [503, 429, 503]})).unwrap();
        assert_eq!(
            (statuses.attempts_max, &statuses.on_statuses[..]),
            (2, &[429, 503][..])
        );
        assert!(
            !statuses.on_connect && !statuses.on_broken,
            "only the given conditions"
        );
        let words = of(
            json!({"NumRetries": 2, "RetryOn": ["gateway-error", "reset", "unavailable", "newer"]}),
        )
        .unwrap();
        assert_eq!(
            (words.on_broken, words.on_connect, &words.on_grpc[..]),
            (true, false, &[14][..])
        );
        assert_eq!(words.on_statuses, [502, 503, 504]);
        assert_eq!(
            of(json!({"NumRetries": 4_000_000_000u32}))
                .unwrap()
                .attempts(),
            8,
            "within the maximum"
        );
    }
}
