//! The attempts of one call: which endpoints were tried, what failed, and whether another attempt
//! is allowed.
//!
//! Picks endpoints that were not tried yet, and charges the retry budget. HTTP requests are sent by
//! [`super::retry_loop`]; every other call gets its connection from [`AttemptLog::connect`].

use std::pin::pin;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::classify::record_failure;
use super::deadline::Deadline;
use super::plan::{CallPlan, CallTarget};
use super::span::CallSpan;
use super::target_weight::usable;
use super::telemetry;
use crate::balance::PickGuard;
use crate::catalog::Member;
use crate::endpoint::{EndpointKey, Outcome};
use crate::error::{Attempt, CallError, Cause, Reason};
use crate::retry::{ATTEMPT, may_try_another};

pub(crate) struct AttemptLog<'a> {
    plan: &'a CallPlan<'a>,
    /// Where the next attempt goes, and the positions of the targets before it.
    pub(super) target: CallTarget<'a>,
    left: Vec<usize>,
    /// Whether each attempt has a connection of its own. Then one that sent nothing counts like
    /// any other.
    for_connections: bool,
    /// Attempts that count, and how many of them sent nothing.
    pub(super) count: usize,
    pub(super) unsent: usize,
    // Empty, and so without an allocation, for nearly all calls.
    pub(super) tried: Vec<EndpointKey>,
    failed: Vec<Attempt>,
    /// Why the last attempt failed.
    reason: Reason,
    /// Whether the budget refused another attempt.
    budget_spent: bool,
}

/// An attempt that has begun.
pub(crate) struct OpenAttempt {
    pub(crate) picked: PickGuard,
    pub(crate) span: CallSpan,
    pub(super) begun: Instant,
    number: usize,
}

impl OpenAttempt {
    /// Tells the server the number of the attempt, the remaining time and the trace.
    pub(crate) fn describe(
        &self,
        method: &Method,
        headers: &mut HeaderMap,
        deadline: Option<Deadline>,
    ) {
        if self.number > 1 {
            headers.insert(ATTEMPT, HeaderValue::from(self.number));
        }
        if let Some(deadline) = deadline {
            Deadline::write(deadline.left().unwrap_or_default(), headers);
        }
        self.span.sending(method, headers);
    }
}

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
            left: Vec::new(),
            for_connections: false,
            count: 0,
            unsent: 0,
            tried: plan.ask.tried().to_vec(),
            failed: Vec::new(),
            reason: Reason::NoEndpoint,
            budget_spent: false,
        };
        if plan
            .limits
            .deadline
            .is_some_and(|deadline| deadline.left().is_none())
        {
            let cause = plan
                .target
                .balancer
                .explain()
                .unwrap_or_else(|| "it passed before anything was sent".into());
            return Err(log.refuse(Reason::Deadline, cause));
        }
        Ok(log)
    }

    /// Makes this the log of a connection.
    pub(super) fn for_connection(self) -> Self {
        Self {
            for_connections: true,
            ..self
        }
    }

    /// Returns whether another attempt at an endpoint that was not tried yet is allowed, apart from
    /// the budget.
    pub(super) fn allows_another(&self) -> bool {
        may_try_another(
            self.plan.retry.attempts(),
            self.count,
            if self.for_connections { 0 } else { self.unsent },
        )
    }

    /// Returns whether an endpoint was at a limit or shed the request, so that a second round would
    /// add to its load.
    pub(super) fn met_overload(&self) -> bool {
        self.failed
            .iter()
            .any(|attempt| attempt.reason == Reason::Overloaded)
    }

    /// Charges the retry budget for another attempt; false when it is exhausted.
    pub(super) fn charge_budget(&self) -> bool {
        let granted = self
            .plan
            .destination
            .budget
            .withdraw(std::time::Instant::now());
        telemetry::retry(self.target.balancer, granted);
        if !granted {
            self.plan.destination.stats.budget_refused();
        }
        granted
    }

    /// Returns whether the call has an attempt left, and the budget pays for it.
    pub(super) fn grants_retry(&mut self) -> bool {
        if !self.allows_another() {
            return false;
        }
        self.budget_spent = !self.charge_budget();
        !self.budget_spent
    }

    /// Picks an endpoint that was not tried yet and is below its maximum of calls in flight.
    pub(crate) fn pick(&mut self) -> Option<PickGuard> {
        let breaker = self.target.breaker;
        let (max, what) = match self.for_connections {
            true => (
                breaker.connections_max.min(breaker.requests_max),
                "connections",
            ),
            false => (breaker.requests_max, "requests in flight"),
        };
        loop {
            // `take_error` describes why no endpoint was available.
            let picked = self
                .target
                .balancer
                .pick(&self.plan.ask.without(&self.tried))
                .ok()?;
            if picked.stats().in_flight() <= u64::from(max) {
                return Some(picked);
            }
            let cause = format!("limit of {max} {what} to the endpoint reached");
            let mut attempt = Attempt::new(picked.endpoint(), Reason::Overloaded, cause.into());
            attempt.begun = self.plan.begun.elapsed();
            self.record(picked.key(), attempt);
            picked.release();
        }
    }

    /// Picks the endpoint of a retry; none when the call has failed.
    pub(crate) fn pick_again(&mut self) -> Option<PickGuard> {
        self.grants_retry().then(|| self.fail_over())?;
        self.pick()
            .inspect(|_| self.plan.destination.stats.retried())
    }

    /// Moves a call that could not be sent to the next target, if this one has no usable endpoint
    /// left or the call has only one attempt left. Returns whether it did.
    #[cold]
    pub(super) fn fail_over(&mut self) -> bool {
        let is_tried = |target| target == self.target.position || self.left.contains(&target);
        let Some(next) = self
            .plan
            .next_target(is_tried)
            .filter(|_| self.reason == Reason::Connect)
        else {
            return false;
        };
        let unsent = if self.for_connections {
            0
        } else {
            self.unsent + 1
        };
        let snapshot = self.target.balancer.snapshot();
        if may_try_another(self.plan.retry.attempts(), self.count + 1, unsent)
            && usable(self.target.balancer, &snapshot)
                .any(|stats| !self.tried.contains(&stats.key()))
        {
            return false;
        }
        // Keys are unique only within a service.
        self.tried.clear();
        self.left
            .push(std::mem::replace(&mut self.target, next).position);
        true
    }

    /// Moves a retry to another subset of the same service, and picks an endpoint there. Otherwise
    /// a small canary that fails would get every attempt of a call.
    #[cold]
    pub(super) fn pick_in_other_subset(&mut self) -> Option<PickGuard> {
        let is_tried = |target| target == self.target.position || self.left.contains(&target);
        let next = self
            .plan
            .next_target(is_tried)
            .filter(|next| next.other_service == self.target.other_service)?;
        self.left
            .push(std::mem::replace(&mut self.target, next).position);
        self.pick()
    }

    /// Counts an attempt at an endpoint.
    pub(super) fn begin(&mut self, mut picked: PickGuard) -> OpenAttempt {
        picked.label.route = self.plan.route;
        let span = self.plan.span.attempt(picked.endpoint(), self.count);
        self.count += 1;
        OpenAttempt {
            picked,
            span,
            begun: Instant::now(),
            number: self.count,
        }
    }

    /// Tries `next` and further endpoints until `open` succeeds at one. `open` must deliver
    /// nothing, and its error contains the outcome for the endpoint.
    pub(crate) async fn connect<T, F>(
        &mut self,
        mut next: Option<PickGuard>,
        mut open: impl FnMut(CallTarget<'a>, Arc<Member>) -> F,
    ) -> Result<(T, OpenAttempt), Box<CallError>>
    where
        F: Future<Output = Result<T, (Outcome, Cause)>>,
    {
        while let Some(picked) = next.take() {
            let attempt = self.begin(picked);
            let opening = pin!(
                open(self.target, Arc::clone(attempt.picked.member()))
                    .instrument(attempt.span.0.clone())
            );
            match Deadline::within(self.plan.limits.deadline, opening).await {
                Some(Ok(opened)) => return Ok((opened, attempt)),
                Some(Err((outcome, cause))) => {
                    self.fail(attempt, outcome, Reason::Connect, cause);
                    next = self
                        .plan
                        .retry
                        .on_connect
                        .then(|| self.pick_again())
                        .flatten();
                }
                // A call that began shortly before its deadline is not the endpoint's fault.
                None => self.note(&attempt, Reason::Deadline, "no connection in time".into()),
            }
        }
        Err(self.take_error())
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
        record_failure(&mut attempt.picked, outcome, reason);
        self.note(&attempt, reason, cause);
    }

    /// Records a failed attempt without an outcome for the endpoint.
    #[cold]
    pub(crate) fn note(&mut self, open: &OpenAttempt, reason: Reason, cause: Cause) {
        self.unsent += usize::from(reason == Reason::Connect);
        let mut attempt = Attempt::new(open.picked.endpoint(), reason, cause);
        attempt.begun = open.begun - self.plan.begun;
        attempt.took = open.begun.elapsed();
        if reason != Reason::Status {
            open.span.failed(reason);
            telemetry::attempt_failed(self.target.balancer, &attempt);
        }
        self.record(open.picked.key(), attempt);
    }

    /// Counts an attempt whose request was sent again to the same endpoint.
    #[cold]
    pub(super) fn record_resent(&mut self, attempt: Attempt) {
        self.count += 1;
        self.failed.push(attempt);
    }

    /// Adds a failed attempt to the list. Its endpoint is not picked again.
    pub(super) fn record(&mut self, key: EndpointKey, attempt: Attempt) {
        self.reason = attempt.reason;
        self.tried.push(key);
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
        self.plan.failed(self.reason);
        let balancer = self.target.balancer;
        let snapshot = balancer.snapshot();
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
            deadline_left: self
                .plan
                .limits
                .deadline
                .map(|deadline| deadline.left().unwrap_or_default()),
            cause: balancer.explain(),
        })
    }
}
