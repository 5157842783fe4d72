//! The attempts of one call: which endpoints were tried, what failed, and whether another attempt
//! is allowed.
//!
//! Picks endpoints that were not tried yet, and charges the retry budget. HTTP requests are sent by
//! [`super::retry_loop`]; every other call gets its connection from [`AttemptLog::connect`].

use std::pin::pin;
use std::sync::Arc;

use callboard_proto::condition::Phase;
use http::{HeaderMap, HeaderValue, Method};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::classify::{OWN_CALL, record_failure};
use super::deadline::Deadline;
use super::mesh_access::NeedsMutualTls;
use super::plan::{CallPlan, CallTarget};
use super::reported;
use super::restart_wait::{Next, Refused, WaitError, is_own, until_callable};
use super::span::CallSpan;
use super::telemetry;
use crate::balance::{PickGuard, PickRequest};
use crate::endpoint::{CallKind, DeferredCall, EndpointKey, Outcome, QueueTooLong, micros};
use crate::error::{Attempt, CallError, Cause, Reason, Rejection};
use crate::net::ConnectError;
use crate::retry::{ATTEMPT, may_try_another, repeats_max};
use crate::route::CallView;
use crate::snapshot::Member;

/// A pick ends after this many endpoints whose queue is too long. Hardly any other has room then.
const LONG_QUEUES_MAX: usize = 16;
/// A call that returns to a busy endpoint waits for this many connect timeouts.
const BUSY_CONNECT_TIMEOUTS: u32 = 10;

/// The attempts of one call. For nearly all calls its lists stay empty, and so need no allocation.
pub(crate) struct AttemptLog<'a> {
    plan: &'a CallPlan<'a>,
    /// Where the next attempt goes.
    target: CallTarget<'a>,
    /// The positions of the targets that the call has left.
    earlier_targets: Vec<usize>,
    /// Whether the call is for a connection, not for a request.
    is_for_connection: bool,

    /// The number of attempts that have begun.
    begun: usize,
    /// How many of them found their endpoint without capacity. These do not count at all.
    skipped: usize,
    /// How many of them delivered nothing. These count only towards the maximum for all calls, not
    /// towards that of the retry policy.
    unsent: usize,

    /// The endpoints that are not picked again.
    tried: Vec<EndpointKey>,
    failed: Vec<Attempt>,
    /// The last of them, which is the result of the call unless another attempt begins.
    deferred: Option<DeferredCall>,
    /// Why the last attempt failed.
    reason: Reason,
    /// Whether the last failed attempt may have caused work at an application.
    was_delivered: bool,
    /// Counts the call among those of its service that are repeating a delivered request.
    repeat: Option<Arc<()>>,
    /// Whether the budget refused another attempt.
    budget_spent: bool,
    /// Whether an attempt went to an instance in the mesh.
    met_mesh: bool,
    /// The result of its wait for a restart.
    waited: Option<Result<(), WaitError>>,
    /// Set while its attempt goes to an instance that drains.
    in_drain: Option<Refused>,
    /// Whether it has tried every endpoint, and now returns to them.
    is_second_round: bool,
}

/// An attempt that has begun.
pub(crate) struct OpenAttempt {
    /// In a box, because it is moved a dozen times on its way to the body of the response.
    pub(crate) picked: Box<PickGuard>,
    pub(crate) span: CallSpan,
    pub(super) begun: Instant,
    /// 1 for the first attempt of a call.
    number: usize,
    /// Whether it goes to this process, which drains.
    is_own_call: bool,
}

impl OpenAttempt {
    /// Tells the server the number of the attempt, the remaining time, the trace, and whether the
    /// caller reports the call.
    pub(crate) fn add_headers(
        &mut self,
        method: &Method,
        headers: &mut HeaderMap,
        deadline: Option<Deadline>,
    ) {
        if self.number > 1 {
            headers.insert(ATTEMPT, HeaderValue::from(self.number));
        }
        if self.is_own_call {
            headers.insert(&OWN_CALL, HeaderValue::from_static("1"));
        }
        if let Some(deadline) = deadline {
            Deadline::write(deadline.left().unwrap_or_default(), headers);
        }
        self.span.sending(method, headers);

        // The span of the attempt may belong to a trace that the request did not name.
        #[cfg(feature = "opentelemetry")]
        if let Some(trace_id) = super::trace_context::trace_id(headers) {
            self.picked.label.record.trace_id = trace_id;
        }

        let is_marked = self.picked.label.record.is_marked;
        reported::write(
            headers,
            self.picked.stats().report_mark().filter(|_| is_marked),
        );
    }
}

// The state of the call, and whether it may go on.
impl<'a> AttemptLog<'a> {
    /// Starts the log of one request, which adds to the retry budget.
    ///
    /// # Errors
    /// When the deadline has passed.
    pub(crate) fn new(plan: &'a CallPlan<'a>) -> Result<Self, Box<CallError>> {
        plan.destination.budget.deposit();

        let mut log = Self {
            plan,
            target: plan.target,
            earlier_targets: Vec::new(),
            is_for_connection: false,
            begun: 0,
            skipped: 0,
            unsent: 0,
            tried: plan.pick_request.tried().to_vec(),
            failed: Vec::new(),
            deferred: None,
            // This stays the reason if the first pick finds nothing.
            reason: Reason::NoEndpoint,
            was_delivered: false,
            repeat: None,
            budget_spent: false,
            met_mesh: false,
            waited: None,
            in_drain: None,
            is_second_round: false,
        };

        if plan.limits.deadline.is_some_and(Deadline::has_passed) {
            // If the time was spent waiting for the registry, the balancer knows the better cause.
            let explanation = plan.target.balancer.explain();
            let cause = explanation.unwrap_or_else(|| "it passed before anything was sent".into());
            return Err(log.refuse(Reason::Deadline, cause));
        }
        Ok(log)
    }

    /// Makes this the log of a connection.
    pub(super) fn for_connection(self) -> Self {
        Self {
            is_for_connection: true,
            ..self
        }
    }

    pub(super) fn plan(&self) -> &'a CallPlan<'a> {
        self.plan
    }

    /// Returns where the next attempt goes.
    pub(super) fn target(&self) -> &CallTarget<'a> {
        &self.target
    }

    /// Returns the target with the limits for an attempt that has begun.
    ///
    /// The connect timeout is short so that a call can go elsewhere. A busy endpoint has a host that
    /// runs and an accept queue that is full, so a call with no other choice had better wait there.
    pub(super) fn target_of(&self, attempt: &OpenAttempt) -> CallTarget<'a> {
        let mut target = self.target;
        if self.is_second_round && attempt.picked.endpoint().is_busy {
            target.connect_timeout = target.connect_timeout.saturating_mul(BUSY_CONNECT_TIMEOUTS);
        }
        target
    }

    /// Returns the number of attempts so far.
    pub(super) fn attempts(&self) -> usize {
        self.begun - self.skipped
    }

    /// Returns whether another attempt at an endpoint that was not tried yet is allowed, apart from
    /// the budget.
    pub(super) fn allows_another(&self) -> bool {
        self.allows_another_after(self.attempts(), self.unsent)
    }

    fn allows_another_after(&self, attempts: usize, unsent: usize) -> bool {
        // No failed attempt to connect sends anything, so for a connection each of them counts.
        let unsent = if self.is_for_connection { 0 } else { unsent };
        may_try_another(self.plan.retry.attempts(), attempts, unsent)
    }

    /// Returns whether an endpoint was at a limit or shed the request.
    pub(super) fn met_overload(&self) -> bool {
        self.failed
            .iter()
            .any(|attempt| attempt.reason == Reason::Overloaded)
    }

    /// Charges the retry budget for a hedge. Returns whether it may be sent.
    pub(super) fn grant_hedge(&mut self) -> bool {
        let repeats_work = true;
        self.charge_budget(repeats_work)
    }

    /// Charges the retry budget for another attempt; false when it is exhausted.
    fn charge_budget(&mut self, repeats_work: bool) -> bool {
        let destination = self.plan.destination;
        let has_room = !repeats_work || self.begin_repeat();
        let is_granted = has_room && destination.budget.withdraw(Instant::now().into_std());

        telemetry::retry(self.target.balancer, is_granted);
        if !is_granted {
            self.repeat = None;
            destination.stats.budget_refused();
        }
        is_granted
    }

    /// Counts the call among the repeated requests in flight. Returns whether these are within
    /// their bound.
    fn begin_repeat(&mut self) -> bool {
        let snapshot = self.target.balancer.snapshot();
        let service = snapshot.ejections();
        self.repeat = Some(Arc::clone(&service.repeats));

        // Without another endpoint, the retry goes to one that has failed.
        let excluded = if self.has_untried_endpoint() {
            self.tried.iter().map(|key| key.in_log()).collect()
        } else {
            Vec::new()
        };
        let bound = repeats_max(service.latest_calls(&excluded), || {
            let members = snapshot.members().iter();
            let in_flight: u64 = members.map(|member| member.stats().in_flight()).sum();
            in_flight as f64 * self.plan.destination.budget.share()
        });

        let repeats = Arc::strong_count(&service.repeats) - 1;
        bound.is_none_or(|bound| repeats <= bound)
    }

    /// Charges the budget for a retry, if the call has an attempt left. Returns whether the retry
    /// may be made.
    pub(super) fn grant_retry(&mut self) -> bool {
        if !self.allows_another() {
            return false;
        }
        self.budget_spent = !self.charge_budget(self.was_delivered);
        !self.budget_spent
    }
}

// Choosing the endpoint of the next attempt.
impl<'a> AttemptLog<'a> {
    /// Picks the endpoint of the first attempt. If the last one restarts, waits for it.
    pub(crate) async fn first_pick(&mut self, refused: Refused) -> Option<Box<PickGuard>> {
        let picked = self.pick();
        if picked.is_some() || !self.failed.is_empty() {
            return picked;
        }
        // Boxed, to keep the future of other calls small.
        Box::pin(self.pick_in_restart(refused)).await
    }

    #[cold]
    async fn pick_in_restart(&mut self, refused: Refused) -> Option<Box<PickGuard>> {
        let balancer = self.target.balancer;
        while self.plan.waits_for_restart() && balancer.is_restarting() {
            let next = until_callable(balancer, &self.plan.limits, refused).await;
            self.waited = Some(next.as_ref().map(drop).map_err(|error| *error));

            match next {
                Ok(Next::Draining(member)) => {
                    self.in_drain = Some(refused);
                    return self.pick_draining(member);
                }
                // The new instance may drain too by the time that this call has its turn.
                Ok(Next::Restarted) => {}
                Err(_) => break,
            }
        }
        // A restart may also have ended since the first pick.
        self.pick()
    }

    /// Picks the instance that drains, if it has room for the call.
    fn pick_draining(&mut self, member: Arc<Member>) -> Option<Box<PickGuard>> {
        let mut picked = self.target.balancer.hold(member);
        let Err(cause) = self.check_limits(&mut picked, &self.plan.pick_request) else {
            return Some(Box::new(picked));
        };

        let attempt = Attempt::new(picked.endpoint(), Reason::Overloaded, cause);
        self.record(picked.key(), attempt);
        picked.release();
        None
    }

    /// Returns whether the failed attempt went to an instance that drains, and delivered nothing.
    #[inline]
    pub(crate) fn is_refused_in_drain(&self) -> bool {
        self.in_drain.is_some() && !self.was_delivered
    }

    /// Lets such a call begin anew. It has only come too late, which costs it no attempt.
    #[cold]
    pub(crate) async fn pick_after_refusal(&mut self) -> Option<Box<PickGuard>> {
        let refused = self.in_drain.take()?;
        self.target.balancer.note_refusal_in_drain();

        self.skipped = self.begun;
        self.tried.clear();
        self.unsent = 0;
        self.failed.clear();
        self.reason = Reason::NoEndpoint;
        self.pick_in_restart(refused).await
    }

    /// Picks an endpoint that was not tried yet, and has room for the call.
    pub(crate) fn pick(&mut self) -> Option<Box<PickGuard>> {
        let mut long_queues = 0;
        while long_queues < LONG_QUEUES_MAX {
            let mut request = self.plan.pick_request.without(&self.tried);
            if self.may_be_in_dead_zone() {
                request = request.prefer_other_zone();
            }
            // The error is not needed: `take_error` describes why no endpoint was available.
            let mut picked = match self.target.balancer.pick(&request) {
                Ok(picked) if !picked.stats().is_unreachable() => picked,
                picked => match self.last_resort_or(picked.ok()) {
                    Some(picked) => picked,
                    None => break,
                },
            };

            let Err(cause) = self.check_limits(&mut picked, &request) else {
                return Some(Box::new(picked));
            };
            long_queues += usize::from(cause.is::<QueueTooLong>());

            let mut attempt = Attempt::new(picked.endpoint(), Reason::Overloaded, cause);
            attempt.begun = self.plan.begun.elapsed();
            self.record(picked.key(), attempt);
            picked.release();
        }

        // The target may have lost its last endpoint since the rules chose it, or have no capacity.
        let is_first_pick = self.begun == 0 && (self.failed.is_empty() || long_queues > 0);
        is_first_pick.then(|| self.pick_in_next_target()).flatten()
    }

    /// Prefers a busy or silent endpoint to healthy ones that cannot be reached, unless the call can
    /// fail over. A registry without a leader may list a stopped instance as healthy for long.
    #[cold]
    fn last_resort_or(&self, unreachable: Option<PickGuard>) -> Option<PickGuard> {
        // Only this call can show that the endpoint is back.
        if (unreachable.as_ref()).is_some_and(|picked| picked.stats().is_on_trial()) {
            return unreachable;
        }

        let balancer = self.target.balancer;
        let last_resort = balancer.last_resort(&self.tried);
        let Some(member) = last_resort.filter(|_| self.next_target().is_none()) else {
            return unreachable;
        };

        if let Some(picked) = unreachable {
            picked.release();
        }
        Some(balancer.hold(member))
    }

    /// Fails if the picked endpoint is above its maximum of calls in flight, or its queue is too
    /// long for a request.
    fn check_limits(&self, picked: &mut PickGuard, request: &PickRequest<'_>) -> Result<(), Cause> {
        let breaker = self.target.breaker;
        let (max, unit) = if self.is_for_connection {
            (
                breaker.connections_max.min(breaker.requests_max),
                "connections",
            )
        } else {
            (breaker.requests_max, "requests in flight")
        };

        // The count includes this pick.
        if picked.stats().in_flight() > u64::from(max) {
            return Err(format!("limit of {max} {unit} to the endpoint reached").into());
        }

        let Some(expected) = self.plan.expected else {
            return Ok(());
        };
        let kind = CallKind {
            route: expected.route,
            client: self.plan.record.client,
        };
        let arrival = picked.join_queue(request, kind);

        let stats = picked.stats();
        if stats.backlog.may_refuse() && self.plan.settings.overload_limit {
            let time_left = self.plan.limits.deadline.and_then(Deadline::left);
            let time_left_us = u32::try_from(time_left.map_or(0, micros)).unwrap_or(u32::MAX);
            stats
                .backlog
                .admit(arrival, time_left_us, stats.clock().micros())?;
        }
        Ok(())
    }

    /// Returns whether the last attempt could not connect, and was the second such one or the last but
    /// one. A large zone that is gone would otherwise take all attempts.
    fn may_be_in_dead_zone(&self) -> bool {
        self.reason == Reason::Connect
            && (self.unsent >= 2
                || !self.allows_another_after(self.attempts() + 1, self.unsent + 1))
    }

    /// Moves a call to another subset or to a failover, and picks an endpoint there.
    #[cold]
    fn pick_in_next_target(&mut self) -> Option<Box<PickGuard>> {
        let next = self.next_target()?;
        if next.other_service != self.target.other_service {
            // Keys are unique only within a service.
            self.tried.clear();
        }

        self.move_to(next);
        self.pick()
    }

    /// As [`Self::pick`], but also avoids an endpoint whose attempt is still running.
    pub(super) fn pick_other_than(&mut self, running: EndpointKey) -> Option<Box<PickGuard>> {
        self.tried.push(running);
        let picked = self.pick();
        self.tried.retain(|key| *key != running);
        picked
    }

    /// Picks the endpoint of a retry; none when the call has failed.
    pub(crate) fn pick_again(&mut self) -> Option<Box<PickGuard>> {
        self.pick_again_or(None)
    }

    /// The same, but without an untried endpoint it returns to the one that has `timed_out`. One
    /// lost packet is enough for that, or an accept queue that is full for a moment.
    fn pick_again_or(&mut self, timed_out: Option<EndpointKey>) -> Option<Box<PickGuard>> {
        if !self.grant_retry() {
            return None;
        }
        self.fail_over();

        let picked = self.pick().or_else(|| {
            let has_attempts = self.attempts() < self.plan.retry.attempts();
            let timed_out = timed_out.filter(|_| has_attempts)?;
            self.tried.retain(|key| *key != timed_out);
            self.is_second_round = true;
            self.pick()
        })?;
        self.plan.destination.stats.retried();
        Some(picked)
    }

    /// Moves a call that could not connect to the next target, if this one has no usable endpoint
    /// left or the call has only one attempt left. Returns whether it did.
    #[cold]
    pub(super) fn fail_over(&mut self) -> bool {
        if self.reason != Reason::Connect {
            return false;
        }
        let Some(next) = self.next_target() else {
            return false;
        };

        // The call stays only if it could still fail over after one more failed connection here.
        let has_attempt_to_spare = self.allows_another_after(self.attempts() + 1, self.unsent + 1);
        if has_attempt_to_spare && self.has_untried_endpoint() {
            return false;
        }

        // Keys are unique only within a service.
        self.tried.clear();
        self.move_to(next);
        true
    }

    /// Moves a call to another subset of the same service, and picks an endpoint there. Otherwise
    /// a small canary that fails would get every attempt of a call.
    #[cold]
    pub(super) fn pick_in_other_subset(&mut self) -> Option<Box<PickGuard>> {
        let next = self.next_target()?;
        if next.other_service != self.target.other_service {
            return None;
        }

        self.move_to(next);
        self.pick()
    }

    /// Allows every endpoint to be picked again. From here on, the attempts that delivered nothing
    /// count like the others.
    pub(super) fn start_new_round(&mut self) {
        self.tried.clear();
        self.unsent = 0;
        self.is_second_round = true;
    }

    fn has_untried_endpoint(&self) -> bool {
        let snapshot = self.target.balancer.snapshot();
        let mut usable = self.target.balancer.usable(&snapshot);
        usable.any(|stats| !self.tried.contains(&stats.key()))
    }

    /// Returns the first usable target that the call has not been to.
    fn next_target(&self) -> Option<CallTarget<'a>> {
        self.plan.next_target(|position| {
            position == self.target.position || self.earlier_targets.contains(&position)
        })
    }

    fn move_to(&mut self, target: CallTarget<'a>) {
        self.earlier_targets.push(self.target.position);
        self.target = target;
    }
}

// Making and recording attempts.
impl<'a> AttemptLog<'a> {
    /// Counts an attempt at an endpoint.
    pub(super) fn begin(&mut self, mut picked: Box<PickGuard>) -> OpenAttempt {
        self.supersede();
        if picked.endpoint().phase != Phase::Draining {
            self.in_drain = None;
        }
        picked.begin_call(self.plan.record);
        if self.begun > 0 || self.waited.is_some() {
            let earlier_us = self.plan.begun.elapsed().as_micros();
            picked.label.record.earlier_us = earlier_us.try_into().unwrap_or(u32::MAX);
        }
        picked.expect(self.plan.expected);
        if self.plan.record.is_marked && picked.stats().report_mark().is_none() {
            let snapshot = self.target.balancer.snapshot();
            let service = || HeaderValue::from_bytes(snapshot.service().as_bytes()).ok();
            snapshot.ejections().mark.get_or_init(service);
        }

        let span = self.plan.span.attempt(picked.endpoint(), self.attempts());
        self.begun += 1;

        let endpoint = picked.endpoint();
        self.met_mesh |= endpoint.mesh_service.is_some();
        self.plan.destination.mesh.warn_of_plaintext(endpoint);

        OpenAttempt {
            is_own_call: self.in_drain.is_some() && is_own(self.target.balancer, endpoint),
            picked,
            span,
            begun: Instant::now(),
            number: self.attempts(),
        }
    }

    /// Tries `next` and further endpoints until `open` succeeds at one. `open` must deliver
    /// nothing, so that any failure may be retried. Its error contains the outcome for the
    /// endpoint.
    pub(crate) async fn connect<T, F>(
        &mut self,
        mut next: Option<Box<PickGuard>>,
        mut open: impl FnMut(CallTarget<'a>, Arc<Member>) -> F,
    ) -> Result<(T, OpenAttempt), Box<CallError>>
    where
        F: Future<Output = Result<T, (Outcome, Cause)>>,
    {
        while let Some(picked) = next.take() {
            let attempt = self.begin(picked);
            let member = Arc::clone(attempt.picked.member());
            self.plan.await_certificate(member.endpoint()).await;
            let attempt = self.admit(attempt, None)?;

            let target = self.target_of(&attempt);
            let opening = pin!(open(target, member).instrument(attempt.span.0.clone()));

            match Deadline::within(self.plan.limits.deadline, opening).await {
                Some(Ok(opened)) => return Ok((opened, attempt)),
                Some(Err((outcome, cause))) => {
                    // The intentions are the same at every instance.
                    let is_denied = Rejection::of(&*cause) == Some(Rejection::Denied);
                    let has_timed_out =
                        matches!(cause.downcast_ref(), Some(ConnectError::Timeout { .. }));
                    let key = attempt.picked.key();
                    self.fail(attempt, outcome, Reason::Connect, cause);

                    if self.is_refused_in_drain() && !is_denied {
                        next = Box::pin(self.pick_after_refusal()).await;
                    } else if self.plan.retry.on_connect && !is_denied {
                        next = self.pick_again_or(has_timed_out.then_some(key));
                    }
                }
                // A call that began shortly before its deadline is not the endpoint's fault.
                None => self.note(&attempt, Reason::Deadline, "no connection in time".into()),
            }
        }

        Err(self.take_error())
    }

    /// Returns an attempt that may go on, with the request `call` if that is one of HTTP. Otherwise
    /// the call has failed.
    pub(crate) fn admit(
        &mut self,
        attempt: OpenAttempt,
        call: Option<&CallView<'_>>,
    ) -> Result<OpenAttempt, Box<CallError>> {
        match self
            .plan
            .admit(&self.target, attempt.picked.endpoint(), call)
        {
            Ok(()) => Ok(attempt),
            Err(rejection) => {
                self.fail(
                    attempt,
                    Outcome::ConnectFailed,
                    Reason::Connect,
                    rejection.into(),
                );
                Err(self.take_error())
            }
        }
    }

    /// Records a failed attempt and its outcome for the endpoint.
    #[cold]
    pub(crate) fn fail(
        &mut self,
        mut attempt: OpenAttempt,
        outcome: Outcome,
        reason: Reason,
        cause: Cause,
    ) {
        let rejection = Rejection::of(&*cause);
        let ((), deferred) = attempt.picked.deferring(|picked| match rejection {
            Some(rejection) => picked.record_rejection(rejection),
            None => record_failure(picked, outcome, reason),
        });
        self.defer(deferred);
        self.note(&attempt, reason, cause);
    }

    /// Keeps the outcome of an attempt from the traffic summaries until it is known whether the call
    /// goes on.
    pub(super) fn defer(&mut self, outcome: Option<DeferredCall>) {
        if outcome.is_some() {
            self.supersede();
            self.deferred = outcome;
        }
    }

    /// Notes that the last failed attempt is not the result of the call.
    #[inline]
    fn supersede(&mut self) {
        if let Some(attempt) = self.deferred.take() {
            attempt.retried();
        }
    }

    /// Records a failed attempt without an outcome for the endpoint.
    #[cold]
    pub(crate) fn note(&mut self, open: &OpenAttempt, reason: Reason, cause: Cause) {
        let attempt = self
            .plan
            .failed_attempt(&open.picked, open.begun, reason, cause);

        // Spans and metrics do not report a retryable status as a failed attempt.
        if reason != Reason::Status {
            open.span.failed(reason);
            telemetry::attempt_failed(self.target.balancer, &attempt);
        }

        if reason == Reason::Connect {
            self.record_unsent(open.picked.key(), attempt);
        } else {
            self.record(open.picked.key(), attempt);
        }
    }

    /// Adds a failed attempt to the list. Its endpoint is not picked again.
    pub(super) fn record(&mut self, key: EndpointKey, attempt: Attempt) {
        self.reason = attempt.reason;
        self.was_delivered = true;
        self.tried.push(key);
        self.failed.push(attempt);
    }

    /// As [`Self::record`], for an attempt that delivered nothing.
    pub(super) fn record_unsent(&mut self, key: EndpointKey, attempt: Attempt) {
        self.unsent += 1;
        self.record(key, attempt);
        self.was_delivered = false;
    }

    /// As [`Self::record`], for an attempt that found its endpoint without capacity.
    pub(super) fn record_skipped(&mut self, key: EndpointKey, attempt: Attempt) {
        self.skipped += 1;
        self.record(key, attempt);
    }

    /// As [`Self::record_unsent`], without listing the attempt in the error of the call.
    pub(super) fn exclude_as_unsent(&mut self, key: EndpointKey) {
        self.unsent += 1;
        self.tried.push(key);
    }

    /// Counts an attempt whose request was sent again to the same endpoint.
    #[cold]
    pub(super) fn record_resent(&mut self, attempt: Attempt) {
        self.begun += 1;
        self.failed.push(attempt);
    }

    /// Ends a call that fails before its first attempt.
    #[cold]
    pub(super) fn refuse(&mut self, reason: Reason, cause: Cause) -> Box<CallError> {
        self.reason = reason;
        let mut error = self.take_error();
        error.cause = Some(cause);
        error
    }

    /// Ends a failed call, and describes every attempt and the state of the catalog.
    #[cold]
    pub(crate) fn take_error(&mut self) -> Box<CallError> {
        // The plan logs these two itself.
        if matches!(self.reason, Reason::NoEndpoint | Reason::Overloaded) {
            self.supersede();
        }
        self.deferred = None;
        self.plan.failed(self.reason);

        let balancer = self.target.balancer;
        let snapshot = balancer.snapshot();
        let deadline = self.plan.limits.deadline;
        let cause = match self.waited {
            Some(Err(error)) if self.failed.is_empty() => Some(error.into()),
            _ => self.explain_plaintext().or_else(|| balancer.explain()),
        };
        Box::new(CallError {
            reason: self.reason,
            service: snapshot.service().clone(),
            policy: balancer.policy().name(),
            known: snapshot.members().len(),
            healthy: snapshot.eligible_len() as usize,
            aside: snapshot.ejected_len(),
            index: snapshot.index(),
            age: balancer.age(),
            attempts: std::mem::take(&mut self.failed),
            budget_spent: self.budget_spent,
            deadline_left: deadline.map(|deadline| deadline.left().unwrap_or_default()),
            cause,
        })
    }

    /// Returns the likely cause if the call would be in plaintext to an instance in the mesh. That
    /// ends the connection if it has left permissive mode before this caller learned of it.
    fn explain_plaintext(&self) -> Option<Cause> {
        // An HTTP/2 connection can end before it has taken the request, which then counts as unsent.
        let was_ended = self.failed.iter().any(|attempt| {
            attempt.reason == Reason::Broken
                || attempt.cause.is::<hyper::Error>()
                || Rejection::of(&*attempt.cause) == Some(Rejection::Plaintext)
        });

        let call = self.plan.destination.mesh.plaintext()?;
        (self.met_mesh && was_ended).then(|| NeedsMutualTls(call).into())
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::config_entry::ConfigEntry;
    use serde_json::json;

    use super::*;
    use crate::balance::BalancerSettings;
    use crate::call::destination::Destination;
    use crate::call::plan::Subject;
    use crate::call::resolved_rules::ResolvedRules;
    use crate::call::settings::HttpSettings;
    use crate::call::time_limits::TimeLimits;
    use crate::endpoint::Endpoint;
    use crate::net::Dialer;
    use crate::route::compile;
    use crate::watch::Catalog;

    #[tokio::test]
    async fn a_call_fails_over_if_its_target_empties_before_the_pick() {
        let services = ["web", "spare", "last"];
        let catalog = Catalog::fixed(services.map(|id| (id, [Endpoint::new(id, "::1", 80)])));
        let resolver = json!({
            "Kind": "service-resolver",
            "Name": "web",
            "Failover": {"*": {"Targets": [{"Service": "spare"}, {"Service": "last"}]}},
        });
        let resolver: ConfigEntry = serde_json::from_value(resolver).unwrap();
        let rules = compile(&std::iter::once(resolver).collect(), "web", "dc1");
        let watched = catalog.clone();
        let watch = move |name: &str| Ok(watched.watch(name));
        let balancing = BalancerSettings::default();
        let rules = ResolvedRules::build(rules.unwrap().unwrap(), &balancing, &watch).unwrap();

        let balancer = catalog.balancer("web", balancing);
        let destination = Destination::dialed_by(&Dialer::Tcp, balancer, Arc::default());
        let settings = HttpSettings::default();
        let plan = CallPlan::new(
            &destination,
            Some(&rules),
            &settings,
            TimeLimits::new(&settings, None),
            Subject::Opaque(None),
            PickRequest::any(),
        );

        for service in services {
            let picked = AttemptLog::new(&plan).unwrap().pick().unwrap();
            assert_eq!(picked.endpoint().id(), service);
            catalog.set(service, []);
        }
        assert!(AttemptLog::new(&plan).unwrap().pick().is_none());
    }
}
