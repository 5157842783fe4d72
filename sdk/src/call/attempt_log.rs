//! The attempts of one call: which endpoints were tried, what failed, and whether another attempt is allowed.
//!
//! Picks endpoints that were not tried yet, and charges the retry budget. Used by [`super::retry_loop`] and by the code
//! that opens connections or calls by other means: TCP, the tower layer and the adapters of other clients. The caller
//! decides whether a request may be repeated.

use std::time::Instant;

use super::classify::record_failure;
use super::telemetry;
use crate::balance::{Balancer, PickGuard, PickRequest};
use crate::endpoint::{EndpointKey, Outcome};
use crate::error::{Attempt, CallError, Cause, Reason};
use crate::retry::{ATTEMPTS_MAX, RetryBudget, may_try_another};

pub(crate) struct AttemptLog<'a> {
    balancer: &'a Balancer,
    budget: &'a RetryBudget,
    ask: PickRequest<'a>,
    attempts_max: usize,
    /// Whether an attempt that sent nothing counts towards `attempts_max`.
    counts_unsent: bool,
    /// Attempts that count, and how many of them sent nothing.
    pub(super) count: usize,
    pub(super) unsent: usize,
    // Empty, and so without an allocation, for nearly all calls.
    pub(super) tried: Vec<EndpointKey>,
    failed: Vec<Attempt>,
    /// Why the last attempt failed.
    pub(super) reason: Reason,
    /// Whether the budget refused another attempt.
    pub(super) budget_spent: bool,
}

impl<'a> AttemptLog<'a> {
    /// Starts the log of one call, which adds to the retry budget.
    pub(crate) fn new(
        balancer: &'a Balancer,
        budget: &'a RetryBudget,
        ask: &PickRequest<'a>,
        attempts_max: usize,
    ) -> Self {
        budget.deposit();
        Self {
            balancer,
            budget,
            ask: *ask,
            attempts_max: attempts_max.clamp(1, ATTEMPTS_MAX),
            counts_unsent: true,
            count: 0,
            unsent: 0,
            tried: ask.tried().to_vec(),
            failed: Vec::new(),
            reason: Reason::NoEndpoint,
            budget_spent: false,
        }
    }

    /// Makes attempts that were not delivered count only towards the budget and the maximum for all calls.
    pub(crate) fn for_requests(mut self) -> Self {
        self.counts_unsent = false;
        self
    }

    /// Returns whether another attempt at an endpoint that was not tried yet is allowed, apart from the budget.
    pub(crate) fn allows_another(&self) -> bool {
        may_try_another(self.attempts_max, self.count, if self.counts_unsent { 0 } else { self.unsent })
    }

    /// Charges the retry budget for another attempt; false when it is exhausted.
    pub(super) fn charge_budget(&self) -> bool {
        let granted = self.budget.withdraw(Instant::now());
        telemetry::retry(self.balancer, granted);
        granted
    }

    /// Picks an endpoint that was not tried yet.
    pub(super) fn pick(&self) -> Option<PickGuard> {
        // `take_error` describes why no endpoint was available.
        self.balancer.pick(&self.ask.without(&self.tried)).ok()
    }

    /// Picks the endpoint of the next attempt; none when the call has failed.
    pub(crate) fn next(&mut self) -> Option<PickGuard> {
        if self.count > 0 {
            if !self.allows_another() {
                return None;
            }
            if !self.charge_budget() {
                self.budget_spent = true;
                return None;
            }
        }
        self.pick()
    }

    /// Records the outcome of a failed attempt and releases its endpoint.
    #[cold]
    pub(crate) fn record_failure(&mut self, mut picked: PickGuard, outcome: Outcome, reason: Reason, cause: Cause) {
        record_failure(&mut picked, outcome, reason);
        self.count += 1;
        self.unsent += usize::from(reason == Reason::Connect);
        let attempt = Attempt::new(picked.endpoint(), reason, cause);
        telemetry::attempt_failed(self.balancer, &attempt);
        self.record(picked.key(), attempt);
    }

    /// Counts an attempt that its server did not deliver, like a refused connection. The caller records the outcome.
    #[cfg(any(feature = "reqwest", feature = "tower"))]
    #[cold]
    pub(crate) fn record_undelivered(&mut self, picked: &PickGuard, undelivered: crate::load::Undelivered) {
        self.count += 1;
        self.unsent += 1;
        let attempt = Attempt::new(picked.endpoint(), Reason::Connect, undelivered.to_string().into());
        telemetry::attempt_failed(self.balancer, &attempt);
        self.record(picked.key(), attempt);
    }

    /// Counts an attempt whose request was sent again to the same endpoint.
    #[cold]
    pub(super) fn record_resent(&mut self, attempt: Attempt) {
        self.count += 1;
        self.failed.push(attempt);
    }

    /// Records a failed attempt. Its endpoint is not picked again.
    pub(super) fn record(&mut self, key: EndpointKey, attempt: Attempt) {
        self.reason = attempt.reason;
        self.tried.push(key);
        self.failed.push(attempt);
    }

    /// Describes the failed call: every attempt, and the state of the catalog.
    #[cold]
    pub(crate) fn take_error(&mut self) -> Box<CallError> {
        let snapshot = self.balancer.snapshot();
        Box::new(CallError {
            reason: self.reason,
            service: snapshot.service().clone(),
            policy: self.balancer.policy().name(),
            known: snapshot.members().len(),
            healthy: snapshot.eligible_len() as usize,
            aside: snapshot.ejected_len(),
            index: snapshot.index(),
            age: self.balancer.age(),
            attempts: std::mem::take(&mut self.failed),
            budget_spent: self.budget_spent,
            deadline_left: None,
            cause: self.balancer.explain(),
        })
    }
}
