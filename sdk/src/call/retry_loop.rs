//! The retry loop: one HTTP call from its first attempt to its response or error.
//!
//! [`RetryLoop::run`] shows the whole life of a call. `preparation` builds the loop, `attempt`
//! sends the request to one endpoint, `hedged_attempt` to two, and `attempt_outcome` says what the
//! result means for the call.
//!
//! A retry goes to an endpoint that the call has not tried, within a maximum number of attempts and
//! the retry budget. An endpoint is tried a second time only when all have been tried, and then
//! after a pause.

use std::sync::Arc;
use std::time::Duration;

use http::header::EXPECT;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body::Body;

use super::attempt::{
    AttemptObserver, AttemptResponse, AttemptResult, AttemptSettings, Sent, may_have_been_delivered,
};
use super::attempt_log::AttemptLog;
use super::attempt_outcome::{AttemptOutcome, evaluate};
use super::capacity_refusals::CapacityRefusals;
use super::classify::ResponseClassifier;
use super::deadline::Deadline;
use super::hedge::Hedges;
use super::hedged_attempt::{self, Hedge};
use super::judged_body::JudgedBody;
use super::limiter::Permit;
use super::normalize_request::{BoxedRequest, buffer_body, clone_request};
use super::plan::CallPlan;
use super::response_body::CallBody;
use super::restart_wait::Refused;
use super::server_watch::{Carried, ServerWatch};
use super::stream_watch::StreamWatch;
use super::transport::Transport;
use crate::balance::PickGuard;
use crate::error::CallError;
use crate::load::{self, BOUND_HEADER};
use crate::net::{RequestBody, has_header, is_subscription};
use crate::retry::Advice;
use crate::snapshot::Member;

/// If a server asks for a longer pause, its response is returned instead of a retry.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// What all attempts of one call share.
pub(crate) struct RetryLoop<'a, T> {
    pub(super) plan: &'a CallPlan<'a>,
    pub(super) transport: &'a T,
    pub(super) observer: Option<AttemptObserver<'a>>,
    pub(super) classifier: ResponseClassifier,
    pub(super) hedges: Option<&'a Hedges>,
    /// Whether the application set no `Host`, so that it changes with the endpoint.
    pub(super) sets_host: bool,
    pub(super) method: Method,
    pub(super) log: AttemptLog<'a>,
    pub(super) refusals: CapacityRefusals<Arc<Member>>,
    /// The permit under the concurrency limit, if there is one. The response's body takes it over.
    pub(super) permit: Option<Permit>,
}

impl<T> RetryLoop<'_, T> {
    /// Runs one HTTP call with its retries: sends the request to one endpoint after another, until
    /// a response is final or no further attempt is allowed. In the latter case, returns the last
    /// retryable response, such as a 503, or else an error that lists the attempts.
    pub(crate) async fn run<B: RequestBody>(
        &mut self,
        mut request: BoxedRequest<B>,
    ) -> Result<Response<CallBody<B, T::Connection>>, Box<CallError>>
    where
        T: Transport<B>,
    {
        if self.needs_buffering(&request) {
            // Boxed, to keep the future of other calls small.
            request = Box::pin(self.buffer(request)).await?;
        }

        // The last response that allowed a retry. The caller gets it if no better one arrives.
        let mut fallback: Option<AttemptResponse<B, T::Connection>> = None;
        // What that response's headers said about whether and when to retry.
        let mut advice = Advice::default();

        let mut next_endpoint = self.log.first_pick(self.if_refused(&request)).await;
        while let Some(picked) = next_endpoint {
            let result = self.attempt(picked, request).await;

            // A response marked "undelivered" tells the caller that no application saw the request,
            // so that it is safe to repeat. If this attempt may have reached one, that is not true
            // any more, so discard such a fallback.
            if may_have_been_delivered(&result) {
                fallback.take_if(|response| response.sent.undelivered.is_some());
            }

            let permit = self.permit.as_ref();
            request = match evaluate(result, &mut self.log, &mut self.refusals, permit) {
                AttemptOutcome::Final(response) => return Ok(self.respond(response)),
                AttemptOutcome::FinalFailure => break,
                AttemptOutcome::RetryableFailure(unanswered) => unanswered,
                AttemptOutcome::RetryableResponse(response, copy) => {
                    advice = Advice::of(response.sent.response.headers());
                    fallback = Some(response);
                    copy
                }
                // Passing over a full endpoint is no retry: it needs no pause and costs no budget.
                AttemptOutcome::NoCapacity(unsent) => {
                    request = unsent;
                    next_endpoint = self.pick();
                    continue;
                }
            };
            next_endpoint = if self.log.is_refused_in_drain() {
                fallback = None;
                Box::pin(self.log.pick_after_refusal()).await
            } else {
                self.pick_for_retry(&advice).await
            };
        }

        match fallback {
            Some(response) => Ok(self.respond(response)),
            None => Err(self.log.take_error()),
        }
    }

    /// Returns what becomes of the request if an instance refuses it at the end of its drain.
    fn if_refused<B: RequestBody>(&self, request: &BoxedRequest<B>) -> Refused {
        let length = request.body().size_hint().upper();
        let is_kept = length.is_some_and(|length| length <= self.plan.retry.body_max as u64);
        if !self.plan.retry.on_connect {
            Refused::Lost
        } else if is_kept && self.plan.retries_undelivered() {
            Refused::Resent
        } else {
            Refused::MayBeLost
        }
    }

    /// Returns whether the body should be read ahead, so that the request can be sent twice.
    fn needs_buffering<B>(&self, request: &BoxedRequest<B>) -> bool {
        // Under a bounded policy a server may refuse any request, whatever its method.
        let may_be_repeated = self.plan.repeatable || self.log.target().balancer.has_bounds();
        if !may_be_repeated || request.body().try_clone().is_some() {
            return false;
        }

        // A caller that waits for `100 Continue` sends its body only after the endpoint has seen
        // the headers.
        !request.headers().contains_key(EXPECT)
    }

    async fn buffer<B: RequestBody>(
        &mut self,
        request: BoxedRequest<B>,
    ) -> Result<BoxedRequest<B>, Box<CallError>> {
        let buffered = buffer_body(request, self.plan.retry.body_max, &self.plan.limits).await;
        buffered.map_err(|(reason, cause)| self.log.refuse(reason, cause))
    }

    /// Picks an endpoint that the call has not tried. After too many capacity refusals, or when no
    /// other endpoint is left, the least loaded of the refusing endpoints has to take the request.
    fn pick(&mut self) -> Option<Box<PickGuard>> {
        if self.refusals.allows_another_refusal() {
            if let Some(picked) = self.log.pick() {
                return Some(picked);
            }
            let least_loaded = self.refusals.take_least_loaded()?;
            return self.pick_refusing(least_loaded);
        }

        match self.refusals.take_least_loaded() {
            Some(least_loaded) => self.pick_refusing(least_loaded),
            // The least loaded endpoint has had its turn.
            None => self.log.pick(),
        }
    }

    /// Picks an endpoint that has refused the request, unless it is at this client's own limit.
    fn pick_refusing(&mut self, member: Arc<Member>) -> Option<Box<PickGuard>> {
        let target = self.log.target();
        let picked = target.balancer.hold(member);
        if picked.stats().in_flight() <= u64::from(target.breaker.requests_max) {
            return Some(Box::new(picked));
        }

        picked.release();
        self.log.pick()
    }

    /// Pays for a retry, pauses as the server advises, and picks the endpoint. Returns none when
    /// the call is over.
    async fn pick_for_retry(&mut self, advice: &Advice) -> Option<Box<PickGuard>> {
        if advice.never || !self.log.grant_retry() {
            return None;
        }
        if !try_pause(advice.everybody_after, self.plan.limits.deadline).await {
            return None;
        }

        if self.log.fail_over() {
            // The endpoints that refused belong to the target that the call has left.
            self.refusals = CapacityRefusals::default();
        }

        let picked = match self.pick() {
            Some(picked) => picked,
            // A second round over overloaded endpoints would add to their load.
            None if self.log.met_overload() => return None,
            None => self.pick_after_all_were_tried(advice).await?,
        };
        self.plan.destination.stats.retried();
        Some(picked)
    }

    /// Picks an endpoint of another subset, or else a failed one after a pause.
    async fn pick_after_all_were_tried(&mut self, advice: &Advice) -> Option<Box<PickGuard>> {
        // Attempts that sent nothing were free only while untried endpoints were left.
        let retry = self.plan.retry;
        if self.log.attempts() >= retry.attempts() {
            return None;
        }

        if let Some(picked) = self.log.pick_in_other_subset() {
            return Some(picked);
        }

        let failures = u32::try_from(self.log.attempts()).unwrap_or(u32::MAX);
        let backoff = retry.backoff.delay(failures, fastrand::u32(..));
        if !try_pause(backoff.max(advice.same_after), self.plan.limits.deadline).await {
            return None;
        }

        self.log.start_new_round();
        self.log.pick()
    }

    /// Sends the request to the picked endpoint, and to a second one if hedging applies.
    async fn attempt<B: RequestBody>(
        &mut self,
        picked: Box<PickGuard>,
        mut request: BoxedRequest<B>,
    ) -> AttemptResult<B, T::Connection>
    where
        T: Transport<B>,
    {
        let is_bounded = self.write_bound(&picked, &mut request);
        let open = self.log.begin(picked);
        let hedge = self.plan_hedge(&request);

        let settings = AttemptSettings {
            plan: self.plan,
            transport: self.transport,
            observer: self.observer,
            target: self.log.target_of(&open),
            classifier: self.classifier,
            sets_host: self.sets_host,
            // A hedge takes the attempt that a second send would need.
            may_resend: hedge.is_none() && self.log.allows_another(),
            is_bounded,
        };

        let Some(hedge) = hedge else {
            return settings.run(open, request).await;
        };
        let log = &mut self.log;
        let hedged = hedged_attempt::run(settings, open, request, hedge, log, &mut self.refusals);
        // Boxed, to keep the future of other calls small.
        Box::pin(hedged).await
    }

    /// Returns the hedge of a request; none if hedging is off, too few latencies are known, or the
    /// request cannot be sent twice.
    fn plan_hedge<B>(&self, request: &BoxedRequest<B>) -> Option<Hedge<B>> {
        if !self.plan.repeatable {
            return None;
        }
        Some(Hedge {
            delay: self.hedges?.wait()?,
            request: clone_request(request)?,
        })
    }

    /// Tells the server its capacity bound, above which it may refuse the request. Returns whether
    /// the request has a bound.
    fn write_bound<B>(&self, picked: &PickGuard, request: &mut BoxedRequest<B>) -> bool {
        // After a refusal the request goes to another server, so its body must be at hand.
        if let Some(bound) = self.log.target().balancer.bound_of(picked)
            && self.refusals.allows_another_refusal()
            && request.body().try_clone().is_some()
        {
            let headers = request.headers_mut();
            headers.insert(BOUND_HEADER, HeaderValue::from(bound));
            return true;
        }

        // A bound from the caller was meant for this process, not for the next server.
        if has_header(request.headers(), &BOUND_HEADER) {
            request.headers_mut().remove(&BOUND_HEADER);
        }
        false
    }

    /// Ends the retry loop: records the statistics of the response, and converts it into the one
    /// that the application gets. Its body owns the connection, the picked endpoint and the
    /// concurrency permit, so the call counts as in flight until the body ends.
    fn respond<B: RequestBody>(
        &mut self,
        received: AttemptResponse<B, T::Connection>,
    ) -> Response<CallBody<B, T::Connection>>
    where
        T: Transport<B>,
    {
        let AttemptResponse {
            sent,
            mut picked,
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
        let status = response.status();

        // The server's load report is meant for this client's balancer, not for the application.
        if let Some(load) = load::take_hop_headers(&mut response) {
            self.log.target().balancer.note_load(&picked, load);
        }

        // The delay of hedges and the concurrency limit both adapt to the latency of responses.
        if let Some(hedges) = self.hedges {
            hedges.record(begun.elapsed(), picked.stats().clock().micros());
        }
        let permit = self.permit.take();
        if let Some(permit) = &permit {
            let is_overloaded = matches!(
                status,
                StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
            );
            // This reports the call's latency, and does not release the permit.
            permit.done(is_overloaded);
        }

        // This records the call's metrics, and applies the route's changes to the response headers.
        self.plan
            .answered(status, response.headers_mut(), &mut picked);

        // After an upgrade the connection speaks another protocol, and cannot return to the pool.
        let connection = (status != StatusCode::SWITCHING_PROTOCOLS).then_some(connection);

        // `awaited` says whether the body or gRPC's trailers must still arrive before the call
        // counts as a success of its endpoint.
        let deadline = self.plan.limits.deadline;
        let watch = self.watch_of(&response, &picked);
        let judged = JudgedBody::new(picked, awaited, response.body());
        response
            .map(|body| CallBody::new(body, connection, judged, watch, permit, upload, deadline))
    }

    /// Returns the watch that ends a response without a length if it outlives its use.
    fn watch_of(&self, response: &Response<impl Body>, picked: &PickGuard) -> StreamWatch {
        let may_stay_open = response.body().size_hint().exact().is_none()
            || response.status() == StatusCode::SWITCHING_PROTOCOLS
            || self.method == Method::CONNECT;
        let carried = if may_stay_open && is_subscription(&self.method, response.headers()) {
            Carried::Subscription
        } else {
            Carried::Response
        };

        let server = ServerWatch::new(Arc::clone(picked.member()), carried);
        StreamWatch::new(
            server,
            may_stay_open.then(|| self.plan.destination.targets()),
        )
    }
}

/// Waits before an attempt. Returns false at once if the deadline or [`PAUSE_MAX`] forbids so long
/// a wait.
async fn try_pause(wait: Duration, deadline: Option<Deadline>) -> bool {
    if wait.is_zero() {
        return true;
    }

    let time_left = deadline.map_or(PAUSE_MAX, |deadline| deadline.left().unwrap_or_default());
    if wait >= time_left.min(PAUSE_MAX) {
        return false;
    }

    tokio::time::sleep(wait).await;
    true
}
