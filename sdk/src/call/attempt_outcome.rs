//! What the result of an attempt means for its call: the end, a retry, or simply the next endpoint.
//!
//! A request that was not delivered may be retried whatever its method. One that may have been
//! delivered is retried only if it is repeatable and [`crate::call::RetryPolicy`] says so.
//! A result that is not the response of the call is recorded in the [`AttemptLog`].

use std::sync::Arc;

use http_body::Body as _;

use super::attempt::{AttemptResponse, AttemptResult, FailedAttempt, Sent};
use super::attempt_log::AttemptLog;
use super::capacity_refusals::CapacityRefusals;
use super::limiter::Permit;
use super::normalize_request::BoxedRequest;
use super::telemetry;
use super::transport::Connection;
use crate::error::Reason;
use crate::load::{self, BOUND_HEADER, LOAD_HEADER, Undelivered};
use crate::snapshot::Member;

/// How an attempt ended. An outcome after which the call may go on carries the request to send.
pub(super) enum AttemptOutcome<B, C: Connection> {
    /// The response of the call, whatever its status.
    Final(AttemptResponse<B, C>),
    /// No response arrived, and the request must not or cannot be sent again.
    FinalFailure,
    /// A response after which another endpoint may do better.
    RetryableResponse(AttemptResponse<B, C>, BoxedRequest<B>),
    /// No response arrived, and the request may be sent again.
    RetryableFailure(BoxedRequest<B>),
    /// The endpoint is at a limit of this client, or its server refused the request because of its
    /// capacity bound. No application has seen the request, and the attempt does not count.
    NoCapacity(BoxedRequest<B>),
}

/// Records the result of an attempt, and names its outcome. `permit` is that of the call under the
/// concurrency limit.
pub(super) fn evaluate<B, C: Connection>(
    mut result: AttemptResult<B, C>,
    log: &mut AttemptLog<'_>,
    refusals: &mut CapacityRefusals<Arc<Member>>,
    permit: Option<&Permit>,
) -> AttemptOutcome<B, C> {
    // This comes first, because a second send uses up an attempt that a retry would need.
    let resent = match &mut result {
        Ok(response) => response.resent.take(),
        Err(failed) => failed.resent.take(),
    };
    if let Some(attempt) = resent {
        log.record_resent(*attempt);
    }

    let mut response = match result {
        Ok(response) => response,
        Err(failed) => return evaluate_failure(*failed, log, permit),
    };

    if response.is_capacity_refusal {
        let request = record_capacity_refusal(response, log, refusals);
        return request.map_or(AttemptOutcome::FinalFailure, AttemptOutcome::NoCapacity);
    }

    if allows_retry(&response, log)
        && let Some(copy) = response.sent.copy.take()
    {
        record_retryable_response(&response, log);
        log.defer(response.deferred.take());
        return AttemptOutcome::RetryableResponse(response, copy);
    }
    AttemptOutcome::Final(response)
}

/// Returns whether the request may be sent again after this response.
pub(super) fn allows_retry<B, C: Connection>(
    response: &AttemptResponse<B, C>,
    log: &AttemptLog<'_>,
) -> bool {
    let sent = &response.sent;
    if sent.copy.is_none() {
        return false;
    }

    // An undelivered request has not used up an attempt, so it needs none to be left.
    let plan = log.plan();
    if sent.undelivered.is_some() && plan.retries_undelivered() {
        return true;
    }
    log.allows_another() && plan.follows_response(sent.response.status(), sent.response.headers())
}

#[cold]
fn record_retryable_response<B, C: Connection>(
    response: &AttemptResponse<B, C>,
    log: &mut AttemptLog<'_>,
) {
    let status = response.sent.response.status();
    let headers = response.sent.response.headers();
    let picked = &response.picked;
    let plan = log.plan();

    let Some(undelivered) = response.sent.undelivered else {
        let cause = format!("status {}", status.as_u16());
        let attempt = plan.failed_attempt(picked, response.begun, Reason::Status, cause.into());
        log.record(picked.key(), attempt);
        return;
    };

    let reason = if undelivered == Undelivered::Unreachable {
        Reason::Connect
    } else if plan.follows_response(status, headers) {
        Reason::Status
    } else {
        // This reason rules out a second round, which would add to the load of servers that shed
        // it.
        Reason::Overloaded
    };
    let cause = undelivered.to_string();
    let attempt = plan.failed_attempt(picked, response.begun, reason, cause.into());

    telemetry::attempt_failed(log.target().balancer, &attempt);
    log.record_unsent(picked.key(), attempt);
}

/// Ends an attempt that the server refused for being full. Under hashing with bounded loads, a
/// request carries a bound, and a server with too many requests in flight for it refuses the
/// request unprocessed.
///
/// Adds the endpoint to `refusals`, from which the call takes the least loaded one if no other has
/// room. Returns the saved copy of the request, for the next endpoint.
#[cold]
pub(super) fn record_capacity_refusal<B, C: Connection>(
    refusal: AttemptResponse<B, C>,
    log: &mut AttemptLog<'_>,
    refusals: &mut CapacityRefusals<Arc<Member>>,
) -> Option<BoxedRequest<B>> {
    let AttemptResponse {
        sent,
        picked,
        begun,
        ..
    } = refusal;
    let Sent {
        response,
        connection,
        copy,
        ..
    } = *sent;
    let balancer = log.target().balancer;

    let load = response.headers().get(LOAD_HEADER).and_then(load::read);
    if let Some(load) = load {
        balancer.note_load(&picked, load);
    }

    // A server that does not report its load ranks last among those that refused.
    let in_flight = load.map_or(u32::MAX, |load| load.in_flight);
    let weight = picked.endpoint().weight_effective();
    refusals.record(Arc::clone(picked.member()), in_flight, weight);

    let bound = response.headers().get(BOUND_HEADER);
    let bound = bound.and_then(load::read_bound).unwrap_or(u32::MAX);
    let cause = format!("the server has {in_flight} requests in flight and its bound is {bound}");
    let plan = log.plan();
    let attempt = plan.failed_attempt(&picked, begun, Reason::Overloaded, cause.into());
    telemetry::attempt_failed(balancer, &attempt);
    log.record_skipped(picked.key(), attempt);

    // A connection with an unread body cannot carry another request.
    if response.body().is_end_stream() {
        connection.give_back();
    }
    // A refusal is neither a success nor a failure of the endpoint.
    picked.release();
    copy
}

/// Records an attempt that got no response, and names its outcome.
#[cold]
fn evaluate_failure<B, C: Connection>(
    failed: FailedAttempt<B>,
    log: &mut AttemptLog<'_>,
    permit: Option<&Permit>,
) -> AttemptOutcome<B, C> {
    let reason = failed.attempt.reason;
    log.defer(failed.deferred);

    // A timeout is a sign of overload, at which the concurrency limit backs off.
    if matches!(reason, Reason::Timeout | Reason::Deadline)
        && let Some(permit) = permit
    {
        permit.done(true);
    }

    telemetry::attempt_failed(log.target().balancer, &failed.attempt);
    match reason {
        Reason::Overloaded => log.record_skipped(failed.key, failed.attempt),
        Reason::Connect => log.record_unsent(failed.key, failed.attempt),
        _ => log.record(failed.key, failed.attempt),
    }

    match failed.request {
        Some(request) if reason == Reason::Overloaded => AttemptOutcome::NoCapacity(request),
        Some(request) if log.plan().retry.follows(reason) => {
            AttemptOutcome::RetryableFailure(request)
        }
        _ => AttemptOutcome::FinalFailure,
    }
}
