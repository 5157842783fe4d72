//! Log events and metrics that are recorded at once: failed attempts, retries and the durations of
//! calls.
//!
//! Other events are counted in [`crate::endpoint::EndpointStats`] and read from there.

use tokio::time::Instant;

use crate::balance::Balancer;
use crate::error::Attempt;
#[cfg(feature = "metrics")]
use crate::recorder::record;

/// Counter by `service`, `policy` and `reason`: attempts that ended without a response.
#[cfg(feature = "metrics")]
pub const TRIES_FAILED: &str = "callboard_client_tries_failed_total";
/// Counter by `service`, `policy` and `granted` (`true`, `false`): retries requested from the retry
/// budget.
#[cfg(feature = "metrics")]
pub const RETRIES: &str = "callboard_client_retries_total";
/// Histogram by `service` and `policy`: seconds from the start of a call to its response headers,
/// connection or failure.
#[cfg(feature = "metrics")]
pub const CALL_DURATION: &str = "callboard_client_call_duration_seconds";

/// Reports the duration of a call.
#[cfg_attr(
    not(feature = "metrics"),
    allow(unused_variables, reason = "there is no recorder")
)]
pub(super) fn call_ended(balancer: &Balancer, begun: Instant) {
    #[cfg(feature = "metrics")]
    {
        let snapshot = balancer.snapshot();
        let service = snapshot.service();
        let policy = balancer.policy().name();
        record!(
            histogram!(CALL_DURATION, "service" => service.clone(), "policy" => policy)
                .record(begun.elapsed())
        );
    }
}

/// Reports a failed attempt.
#[cold]
pub(super) fn attempt_failed(balancer: &Balancer, attempt: &Attempt) {
    let snapshot = balancer.snapshot();
    let policy = balancer.policy().name();
    let service = snapshot.service();
    let reason = attempt.reason.as_str();

    tracing::debug!(
        service = &**service,
        policy,
        instance = attempt.instance,
        authority = attempt.authority,
        reason,
        "attempt failed"
    );
    #[cfg(feature = "metrics")]
    record!(
        counter!(TRIES_FAILED, "service" => service.clone(), "policy" => policy, "reason" => reason)
            .increment(1)
    );
}

/// Reports a retry that the budget granted or refused.
#[cold]
pub(super) fn retry(balancer: &Balancer, granted: bool) {
    let snapshot = balancer.snapshot();
    let policy = balancer.policy().name();

    if !granted {
        tracing::warn!(
            service = &**snapshot.service(),
            policy,
            "retry budget exhausted; not retrying"
        );
    }
    #[cfg(feature = "metrics")]
    {
        let service = || snapshot.service().clone();
        let granted = if granted { "true" } else { "false" };
        record!(
            counter!(RETRIES, "service" => service(), "policy" => policy, "granted" => granted)
                .increment(1)
        );
    }
}
