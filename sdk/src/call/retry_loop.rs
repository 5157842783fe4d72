//! The retry loop: one call from its first attempt to its response or error.
//!
//! Another attempt goes to another endpoint, up to a maximum number and within the retry budget. It
//! is allowed for a request that was not delivered, regardless of its method, and for an idempotent
//! one when [`crate::call::RetryPolicy`] says so. An endpoint is tried a second time only when all
//! have been tried, and then after a wait. Until then an attempt that was not delivered counts only
//! towards the budget and the maximum for all calls. A request that is itself a retry of its caller
//! is repeated only while it is undelivered. A server that refuses a request because of its
//! capacity bound does not count as an attempt (`capacity_refusals`). What happens before the first
//! attempt is in `preparation`, a single attempt in `attempt`.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use http::header::EXPECT;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::Body;

use super::attempt::{AttemptResponse, AttemptSettings, FailedAttempt, Sent};
use super::attempt_log::{AttemptLog, OpenAttempt};
use super::capacity_refusals::CapacityRefusals;
use super::deadline::Deadline;
use super::hedge::Hedges;
use super::limiter::Permit;
use super::normalize_request::{BoxedRequest, buffer_body, clone_request};
use super::plan::CallPlan;
use super::response_body::CallBody;
use super::telemetry;
use super::transport::{Connection, Transport};
use crate::balance::PickGuard;
use crate::catalog::Member;
use crate::error::{Attempt, CallError, Reason};
use crate::load::{self, BOUND_HEADER, LOAD_HEADER, Undelivered};
use crate::net::{ReplayBody, RequestBody, has_header};
use crate::retry::Advice;

/// If a server asks for a longer pause, its response is returned instead of a retry.
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct RetryLoop<'a, B, T: Transport<B>> {
    pub(super) plan: &'a CallPlan<'a>,
    pub(super) hedges: Option<&'a Hedges>,
    pub(super) settings: AttemptSettings<'a, T>,
    pub(super) log: AttemptLog<'a>,
    /// None while it is being sent, and after a failure that allows no retry.
    pub(super) request: Option<BoxedRequest<B>>,
    /// Whether the last endpoint was skipped because of a limit, so that the next one costs
    /// nothing.
    pub(super) passed_over: bool,
    pub(super) refusals: CapacityRefusals<Arc<Member>>,
    pub(super) advice: Advice,
    /// A response that allows a retry, in case no better one arrives.
    pub(super) last_response: Option<AttemptResponse<B, T::Connection>>,
    pub(super) permit: Option<Permit>,
}

impl<B: RequestBody, T: Transport<B>> RetryLoop<'_, B, T> {
    /// Sends the request until there is a response to return or no further attempt is allowed.
    pub(crate) async fn run(
        &mut self,
    ) -> Result<Response<CallBody<B, T::Connection>>, Box<CallError>> {
        let may_repeat = self.settings.repeatable || self.log.target.balancer.has_bounds();
        // A caller that waits for `100 Continue` sends its body only after the endpoint has seen
        // the headers.
        let is_buffered = |request: &mut BoxedRequest<B>| {
            may_repeat
                && request.body().try_clone().is_none()
                && !request.headers().contains_key(EXPECT)
        };
        if let Some(request) = self.request.take_if(is_buffered) {
            let body_max = self.plan.retry.body_max;
            let deadline = self.settings.deadline;
            // Boxed, to keep the future of other calls small.
            match Box::pin(buffer_body(
                request,
                body_max,
                deadline,
                self.settings.response_timeout,
            ))
            .await
            {
                Ok(request) => self.request = Some(request),
                Err((reason, cause)) => return Err(self.log.refuse(reason, cause)),
            }
        }
        while let Some(picked) = self.next_endpoint().await {
            if let Some(response) = self.attempt(picked).await {
                return Ok(self.respond(response));
            }
        }
        match self.last_response.take() {
            Some(response) => Ok(self.respond(response)),
            None => Err(self.log.take_error()),
        }
    }

    /// Picks the endpoint of the next attempt; none when the call is over.
    async fn next_endpoint(&mut self) -> Option<PickGuard> {
        let is_retry = self.log.count > 0 && !self.passed_over;
        if is_retry {
            if self.request.is_none() || self.advice.never || !self.log.grants_retry() {
                return None;
            }
            if !pause(self.advice.everybody_after, self.settings.deadline).await {
                return None;
            }
        }
        self.passed_over = false;
        if is_retry && self.log.fail_over() {
            self.refusals = CapacityRefusals::default();
        }
        let picked = match self.pick_or_take_refusing() {
            Some(picked) => picked,
            None if is_retry && !self.log.met_overload() => self.pick_tried().await?,
            None => return None,
        };
        if is_retry {
            self.plan.destination.stats.retried();
        }
        Some(picked)
    }

    /// Picks an endpoint after all have been tried: one of another subset, or a failed one after a
    /// pause.
    async fn pick_tried(&mut self) -> Option<PickGuard> {
        let retry = self.plan.retry;
        if self.log.count >= retry.attempts() {
            return None;
        }
        if let Some(picked) = self.log.pick_in_other_subset() {
            return Some(picked);
        }
        let failures = u32::try_from(self.log.count).unwrap_or(u32::MAX);
        let wait = retry
            .backoff
            .delay(failures, fastrand::u32(..))
            .max(self.advice.same_after);
        if !pause(wait, self.settings.deadline).await {
            return None;
        }
        self.log.tried.clear();
        // From here on every attempt counts.
        self.log.unsent = 0;
        self.log.pick()
    }

    /// Picks an endpoint that was not tried yet. After enough capacity refusals, or when no other
    /// endpoint is left, the least loaded of the refusing endpoints has to take the request.
    fn pick_or_take_refusing(&mut self) -> Option<PickGuard> {
        if self.refusals.allows_another_refusal()
            && let Some(picked) = self.log.pick()
        {
            return Some(picked);
        }
        let Some(member) = self.refusals.take_least_loaded() else {
            // Either no endpoint was left to pick, or the least loaded one has had its turn.
            return if self.refusals.allows_another_refusal() {
                None
            } else {
                self.log.pick()
            };
        };
        let picked = self.log.target.balancer.hold(member);
        if picked.stats().in_flight() <= u64::from(self.log.target.breaker.requests_max) {
            return Some(picked);
        }
        picked.release();
        self.log.pick()
    }

    /// Sends the request to an endpoint. Returns none when the loop continues; `request` decides
    /// whether it can.
    async fn attempt(&mut self, picked: PickGuard) -> Option<AttemptResponse<B, T::Connection>> {
        let mut request = self.request.take()?;
        self.settings.bounded = self.send_bound(&picked, &mut request);
        self.settings.target = self.log.target;
        let open = self.log.begin(picked);
        let hedges = self.hedges.filter(|_| self.settings.repeatable);
        let hedge = hedges.and_then(|hedges| Some((hedges.wait()?, clone_request(&request)?)));
        // A hedge takes the attempt that a second send would need.
        self.settings.may_resend = hedge.is_none() && self.log.allows_another();
        let mut result = match hedge {
            None => self.settings.run(open, request).await,
            // Boxed, to keep the future of other calls small.
            Some((wait, copy)) => Box::pin(self.attempt_hedged(open, request, wait, copy)).await,
        };
        let resent = match &mut result {
            Ok(response) => response.resent.take(),
            Err(failed) => failed.resent.take(),
        };
        if let Some(attempt) = resent {
            self.log.record_resent(*attempt);
            self.forget_refusal();
        }
        match result {
            Ok(response) if response.refused => {
                self.request = self.refused(response);
                self.passed_over = true;
            }
            Ok(response) if self.allows_retry(&response) => self.keep_response(response),
            Ok(response) => return Some(response),
            Err(failed) => self.failed(*failed),
        }
        None
    }

    /// Sends the request to a second endpoint if the first takes longer than `wait`. The first good
    /// response counts, and the other attempt is cancelled.
    async fn attempt_hedged(
        &mut self,
        mut open: OpenAttempt,
        request: BoxedRequest<B>,
        wait: Duration,
        mut copy: BoxedRequest<B>,
    ) -> Result<AttemptResponse<B, T::Connection>, Box<FailedAttempt<B>>> {
        let settings = self.settings;
        let first_key = open.picked.key();
        let is_decided = Arc::new(AtomicBool::new(false));
        open.picked.race(&is_decided);
        let mut first = pin!(settings.run(open, request));
        if let Ok(result) = tokio::time::timeout(wait, &mut first).await {
            return result;
        }
        if !self.log.allows_another() {
            return first.await;
        }
        self.log.tried.push(first_key);
        let other = self.log.pick();
        self.log.tried.retain(|key| *key != first_key);
        let Some(mut other) = other else {
            return first.await;
        };
        if !self.log.charge_budget() {
            other.release();
            return first.await;
        }
        other.race(&is_decided);
        self.plan.destination.stats.hedged();
        let other = self.log.begin(other);
        // The capacity bound was that of the first endpoint.
        copy.headers_mut().remove(&BOUND_HEADER);
        let mut second = pin!(
            AttemptSettings {
                bounded: false,
                ..settings
            }
            .run(other, copy)
        );
        let (result, is_second) = tokio::select! {
            result = &mut first => (result, false),
            result = &mut second => (result, true),
        };
        if result
            .as_ref()
            .is_ok_and(|response| !response.refused && !self.allows_retry(response))
        {
            is_decided.store(true, Relaxed);
            if is_second {
                self.plan.destination.stats.hedge_won();
            }
            return result;
        }
        // The other attempt may still succeed.
        let other = if is_second { first.await } else { second.await };
        match (result, other) {
            (Ok(response), Ok(other)) => {
                if response.refused {
                    drop(self.refused(response));
                } else if response.sent.undelivered.is_some() {
                    self.log.tried.push(response.picked.key());
                    self.log.unsent += 1;
                }
                Ok(other)
            }
            (Err(failed), other) => {
                self.log.record(failed.key, failed.attempt);
                other
            }
            (Ok(response), Err(failed)) => {
                self.log.record(failed.key, failed.attempt);
                Ok(response)
            }
        }
    }

    /// Tells the server its capacity bound, where it is known and the request can be repeated after
    /// a refusal. Returns whether it did. A bound from the caller is removed, because it was
    /// meant for this process.
    fn send_bound(&self, picked: &PickGuard, request: &mut Request<ReplayBody<B>>) -> bool {
        let bound = self
            .log
            .target
            .balancer
            .bound_of(picked)
            .filter(|_| self.refusals.allows_another_refusal());
        match bound.filter(|_| request.body().try_clone().is_some()) {
            Some(bound) => {
                request
                    .headers_mut()
                    .insert(BOUND_HEADER, HeaderValue::from(bound));
                true
            }
            None => {
                if has_header(request.headers(), &BOUND_HEADER) {
                    request.headers_mut().remove(&BOUND_HEADER);
                }
                false
            }
        }
    }

    /// Returns whether a response allows a retry. For a request that may have been delivered,
    /// another attempt must be allowed as well.
    fn allows_retry(&self, response: &AttemptResponse<B, T::Connection>) -> bool {
        let sent = &response.sent;
        sent.copy.is_some()
            && (sent.undelivered.is_some() && self.settings.follows_undelivered
                || self.log.allows_another()
                    && self
                        .plan
                        .follows_response(sent.response.status(), sent.response.headers()))
    }

    /// Records a response that allows a retry, and keeps it.
    #[cold]
    fn keep_response(&mut self, mut response: AttemptResponse<B, T::Connection>) {
        let Sent {
            response: received,
            undelivered,
            ..
        } = &*response.sent;
        self.advice = Advice::of(received.headers());
        let reason = match undelivered {
            Some(Undelivered::Unreachable) => Reason::Connect,
            // A second round over servers that shed load would add to their load.
            Some(_)
                if !self
                    .plan
                    .follows_response(received.status(), received.headers()) =>
            {
                Reason::Overloaded
            }
            _ => Reason::Status,
        };
        let cause = undelivered.map_or_else(
            || format!("status {}", received.status().as_u16()),
            |why| why.to_string(),
        );
        let mut attempt = Attempt::new(response.picked.endpoint(), reason, cause.into());
        if undelivered.is_some() {
            self.log.unsent += 1;
            telemetry::attempt_failed(self.log.target.balancer, &attempt);
        }
        attempt.begun = response.begun - self.settings.begun;
        attempt.took = response.begun.elapsed();
        self.log.record(response.picked.key(), attempt);
        self.request = response.sent.copy.take();
        self.last_response = Some(response);
    }

    /// Records that a server refused the request because of its capacity bound. Returns the
    /// request, which no application has seen.
    #[cold]
    fn refused(&mut self, refusal: AttemptResponse<B, T::Connection>) -> Option<BoxedRequest<B>> {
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
        let load = response.headers().get(LOAD_HEADER).and_then(load::read);
        let bound = response
            .headers()
            .get(BOUND_HEADER)
            .and_then(load::read_bound)
            .unwrap_or(u32::MAX);
        if let Some(load) = load {
            self.log.target.balancer.note_load(&picked, load);
        }
        let in_flight = load.map_or(u32::MAX, |load| load.in_flight);
        let cause =
            format!("the server has {in_flight} requests in flight and its bound is {bound}");
        let mut attempt = Attempt::new(picked.endpoint(), Reason::Overloaded, cause.into());
        attempt.begun = begun - self.settings.begun;
        attempt.took = begun.elapsed();
        telemetry::attempt_failed(self.log.target.balancer, &attempt);
        self.log.record(picked.key(), attempt);
        self.log.count -= 1;
        self.refusals.record(
            Arc::clone(picked.member()),
            in_flight,
            picked.endpoint().weight_effective(),
        );
        if response.body().is_end_stream() {
            connection.give_back();
        }
        picked.release();
        copy
    }

    #[cold]
    fn failed(&mut self, failed: FailedAttempt<B>) {
        let reason = failed.attempt.reason;
        self.passed_over = reason == Reason::Overloaded;
        self.log.unsent += usize::from(reason == Reason::Connect);
        if self.passed_over {
            self.log.count -= 1;
        } else if matches!(reason, Reason::Timeout | Reason::Deadline)
            && let Some(permit) = &self.permit
        {
            permit.done(true);
        }
        if !reason.is_unsent() {
            self.forget_refusal();
        }
        telemetry::attempt_failed(self.log.target.balancer, &failed.attempt);
        self.log.record(failed.key, failed.attempt);
        self.request = failed
            .request
            .filter(|_| self.passed_over || self.plan.retry.follows(reason));
    }

    /// Drops a kept response that calls the request undelivered, because a later attempt may have
    /// delivered it.
    fn forget_refusal(&mut self) {
        self.last_response
            .take_if(|response| response.sent.undelivered.is_some());
    }

    /// Returns the response to the application. Its body holds the connection, the endpoint and the
    /// permit.
    fn respond(
        &mut self,
        received: AttemptResponse<B, T::Connection>,
    ) -> Response<CallBody<B, T::Connection>> {
        let AttemptResponse {
            sent,
            picked,
            awaited,
            begun,
            ..
        } = received;
        let Sent {
            mut response,
            connection,
            upload,
            ..
        } = *sent;
        if let Some(load) = load::end_hop(&mut response) {
            self.log.target.balancer.note_load(&picked, load);
        }
        if let Some(hedges) = self.hedges {
            hedges.record(begun.elapsed(), picked.stats().clock().micros());
        }
        let permit = self.permit.take();
        if let Some(permit) = &permit {
            let lost = matches!(
                response.status(),
                StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
            );
            permit.done(lost);
        }
        let upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let connection = (!upgraded).then_some(connection);
        self.plan
            .answered(Some((response.status(), response.headers_mut())));
        let deadline = self.settings.deadline;
        response.map(|incoming| {
            CallBody::new(
                incoming, connection, picked, awaited, permit, upload, deadline,
            )
        })
    }
}

/// Waits before an attempt. Returns false without waiting if the deadline or [`PAUSE_MAX`] forbids
/// it.
async fn pause(wait: Duration, deadline: Option<Deadline>) -> bool {
    if wait.is_zero() {
        return true;
    }
    let left = deadline.map_or(PAUSE_MAX, |deadline| deadline.left().unwrap_or_default());
    if wait >= left.min(PAUSE_MAX) {
        return false;
    }
    tokio::time::sleep(wait).await;
    true
}
