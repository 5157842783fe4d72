//! A hedged attempt: if the first endpoint takes long, a second one gets the request too, and the
//! first good response wins. `hedge` decides how long the first endpoint has.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use super::attempt::{AttemptResult, AttemptSettings};
use super::attempt_log::{AttemptLog, OpenAttempt};
use super::attempt_outcome::{allows_retry, record_capacity_refusal};
use super::capacity_refusals::CapacityRefusals;
use super::normalize_request::BoxedRequest;
use super::transport::{Connection, Transport};
use crate::balance::PickGuard;
use crate::endpoint::EndpointKey;
use crate::load::BOUND_HEADER;
use crate::net::RequestBody;
use crate::snapshot::Member;

/// The second request of a hedged attempt, and how long it is held back.
pub(super) struct Hedge<B> {
    pub(super) delay: Duration,
    pub(super) request: BoxedRequest<B>,
}

/// Runs an attempt with request hedging, to cut tail latency. If the attempt `open` has no result
/// after `hedge.delay`, a copy of the request goes to a second endpoint.
///
/// Returns the first response that needs no retry, and cancels the other attempt. If the first
/// result is not such a response, waits for the other one, and prefers a response to a failure.
pub(super) async fn run<B: RequestBody, T: Transport<B>>(
    settings: AttemptSettings<'_, T>,
    mut open: OpenAttempt,
    request: BoxedRequest<B>,
    mut hedge: Hedge<B>,
    log: &mut AttemptLog<'_>,
    refusals: &mut CapacityRefusals<Arc<Member>>,
) -> AttemptResult<B, T::Connection> {
    // `race` gives this flag to both attempts. Once it is set, the cancelled loser does not count
    // as unanswered. If it was overdue, it may still count against its endpoint.
    let has_winner = Arc::new(AtomicBool::new(false));
    let stats = &settings.plan.destination.stats;

    let first_key = open.picked.key();
    open.picked.race(&has_winner);
    let mut first = pin!(settings.run(open, request));
    if let Ok(result) = tokio::time::timeout(hedge.delay, &mut first).await {
        return result;
    }

    let Some(mut picked) = pick_second_endpoint(log, first_key) else {
        return first.await;
    };
    picked.race(&has_winner);
    stats.hedged();

    // The header with the limit on requests in flight was computed for the first endpoint, so the
    // second request goes without it.
    hedge.request.headers_mut().remove(&BOUND_HEADER);
    let unbounded = AttemptSettings {
        is_bounded: false,
        ..settings
    };
    let mut second = pin!(unbounded.run(log.begin(picked), hedge.request));

    let (mut earlier, is_from_hedge) = tokio::select! {
        result = &mut first => (result, false),
        result = &mut second => (result, true),
    };
    if is_good(&earlier, log) {
        has_winner.store(true, Relaxed);
        if is_from_hedge {
            stats.hedge_won();
        }
        return earlier;
    }

    // The other attempt may still succeed, and its outcome is that of the call.
    let deferred = match &mut earlier {
        Ok(response) => response.deferred.take(),
        Err(failed) => failed.deferred.take(),
    };
    if let Some(attempt) = deferred {
        attempt.retried();
    }
    let later = if is_from_hedge {
        first.await
    } else {
        second.await
    };
    keep_one(earlier, later, log, refusals)
}

/// Picks the endpoint of the hedge and charges the retry budget; none if the call has no attempt
/// left, there is no other endpoint, or the budget is spent.
fn pick_second_endpoint(log: &mut AttemptLog<'_>, first: EndpointKey) -> Option<Box<PickGuard>> {
    if !log.allows_another() {
        return None;
    }

    // The pick comes first, so that a hedge that is never sent costs no budget.
    let picked = log.pick_other_than(first)?;
    if !log.grant_hedge() {
        picked.release();
        return None;
    }
    Some(picked)
}

/// Returns whether a result would end the call with its response.
fn is_good<B, C: Connection>(result: &AttemptResult<B, C>, log: &AttemptLog<'_>) -> bool {
    result
        .as_ref()
        .is_ok_and(|response| !response.is_capacity_refusal && !allows_retry(response, log))
}

/// Returns the later result, unless only the earlier one is a response. The retry loop records the
/// result that is returned. The other one is recorded here, unless it is a response of an
/// application.
fn keep_one<B, C: Connection>(
    earlier: AttemptResult<B, C>,
    later: AttemptResult<B, C>,
    log: &mut AttemptLog<'_>,
    refusals: &mut CapacityRefusals<Arc<Member>>,
) -> AttemptResult<B, C> {
    match (earlier, later) {
        (Err(failed), later) => {
            log.record(failed.key, failed.attempt);
            later
        }
        (Ok(earlier), Err(failed)) => {
            log.defer(failed.deferred);
            log.record(failed.key, failed.attempt);
            Ok(earlier)
        }
        (Ok(earlier), Ok(later)) => {
            if earlier.is_capacity_refusal {
                // The later response has a copy of the request of its own.
                drop(record_capacity_refusal(earlier, log, refusals));
            } else if earlier.sent.undelivered.is_some() {
                log.exclude_as_unsent(earlier.picked.key());
            }
            Ok(later)
        }
    }
}
