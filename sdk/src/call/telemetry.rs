//! Log events and counters for rare events of calls: failed attempts and retries.
//!
//! Events of every call are counted in [`crate::endpoint::EndpointStats`] and read from there.

#[cfg(feature = "metrics")]
use metrics::counter;

use crate::balance::Balancer;
use crate::error::Attempt;

/// Counter by `service`, `policy` and `reason`: attempts that ended without a response.
#[cfg(feature = "metrics")]
pub const TRIES_FAILED: &str = "callboard_client_tries_failed_total";
/// Counter by `service`, `policy` and `granted` (`true`, `false`): retries requested from the retry budget.
#[cfg(feature = "metrics")]
pub const RETRIES: &str = "callboard_client_retries_total";

/// Reports a failed attempt.
#[cold]
pub(super) fn attempt_failed(balancer: &Balancer, attempt: &Attempt) {
    let (snapshot, policy) = (balancer.snapshot(), balancer.policy().name());
    let (service, reason) = (snapshot.service(), attempt.reason.as_str());
    let Attempt { instance, authority, .. } = attempt;
    tracing::debug!(service = &**service, policy, instance, authority, reason, "attempt failed");
    #[cfg(feature = "metrics")]
    counter!(TRIES_FAILED, "service" => service.clone(), "policy" => policy, "reason" => reason).increment(1);
}

/// Reports a retry that the budget granted or refused.
#[cold]
pub(super) fn retry(balancer: &Balancer, granted: bool) {
    let (snapshot, policy) = (balancer.snapshot(), balancer.policy().name());
    if !granted {
        tracing::warn!(service = &**snapshot.service(), policy, "retry budget exhausted; not retrying");
    }
    #[cfg(feature = "metrics")]
    {
        let (service, granted) = (snapshot.service().clone(), if granted { "true" } else { "false" });
        counter!(RETRIES, "service" => service, "policy" => policy, "granted" => granted).increment(1);
    }
}
