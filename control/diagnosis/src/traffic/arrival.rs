//! Brings a summary into the form in which the leader keeps it. Pure.

use callboard_proto::api::traffic::{ServiceCalls, TrafficSummary};
use callboard_proto::text_facts::CallStatus;

/// By their numbers.
const GRPC_STATUSES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

pub(super) fn rows_mut(summary: &mut TrafficSummary) -> impl Iterator<Item = &mut ServiceCalls> {
    let served = summary.served.iter_mut().map(|row| &mut row.calls);
    summary.services.iter_mut().chain(served)
}

/// Gives each status of gRPC its name. Reporters send only the number.
pub fn name_statuses(summary: &mut TrafficSummary) {
    for calls in rows_mut(summary) {
        let of_instances = calls.endpoints.iter_mut().flat_map(|at| &mut at.bad_calls);
        let of_rows = calls
            .failures
            .iter_mut()
            .chain(&mut calls.retried)
            .chain(of_instances)
            .map(|row| &mut row.cause);
        let of_samples = calls.samples.iter_mut().filter_map(|it| it.cause.as_mut());

        for cause in of_rows.chain(of_samples) {
            if let Some(CallStatus::Grpc(number)) = CallStatus::of_cause(cause)
                && let Some(name) = GRPC_STATUSES.get(usize::from(number))
            {
                *cause = format!("gRPC status {number} {name}");
            }
        }
    }
}

/// Counts calls when they end, as their failures are. Otherwise a call that is yet to fail would
/// pass for a success.
pub(super) fn count_at_end(calls: &mut ServiceCalls) {
    let Some(ended) = calls.ended.filter(|_| !calls.waiting) else {
        return;
    };
    let begun = std::mem::replace(&mut calls.calls, ended);

    // Instances are reported with the calls that began, so they share the successes by those.
    let mut successes = ended
        .saturating_sub(calls.errors)
        .saturating_sub(calls.unanswered) as f64;
    let mut hopeful = begun
        .saturating_sub(calls.errors)
        .saturating_sub(calls.unanswered) as f64;
    for at in &mut calls.endpoints {
        let failed = at.errors.saturating_add(at.unanswered);
        let own_hopeful = at.calls.saturating_sub(failed) as f64;
        let own_successes = (successes * own_hopeful / hopeful.max(own_hopeful).max(1.0)).round();
        at.calls = failed.saturating_add(own_successes as u64);
        successes -= own_successes;
        hopeful -= own_hopeful;
    }
}

/// Removes what only releases read, which get each summary before it is kept.
pub(super) fn drop_release_details(summary: &mut TrafficSummary) {
    if let Some(life) = &mut summary.life {
        life.owner = None;
    }

    for at in rows_mut(summary).flat_map(|calls| &mut calls.endpoints) {
        at.routes = Vec::new();
    }
}
