//! This process's statistics for one endpoint: counts of outcomes, response times, and its last
//! calls.
//!
//! A snapshot passes the statistics on to its successor by instance id and address. Written by the
//! guard of a pick. `judging` decides about weights and ejections; the part that most policies read
//! is `load`.

mod judging;

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use http::HeaderValue;

use super::backlog::Backlog;
use super::call_log::{CallRecord, DeferredCall, EndedCall, OpenConnection, PendingCall};
use super::failure::{Class, Failure};
use super::history::History;
use super::liveness::Liveness;
use super::load_table::{Cell, LoadTable};
use super::response_times::ResponseTimes;
use super::route_lengths::RouteLengths;
use super::streams::Streams;
use super::weight::Weight;
use super::{Clock, EjectionState, EndpointLoad, Latency, Load, Report};

/// The margin over the service's usual response time after which a cancelled call is overdue.
const OVERDUE_MARGIN_US: u32 = 1_000;

/// Identifies an endpoint of one service within this process, across snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointKey(u32);

impl EndpointKey {
    /// Returns the key as a number: endpoints are numbered in the order in which this process first
    /// saw them.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0.into()
    }

    /// Returns the number under which the log of calls knows the endpoint.
    pub(crate) fn in_log(self) -> u32 {
        self.0
    }

    /// Returns the key that keeps the endpoint's connections with mutual TLS apart from its plain
    /// ones, and the reverse.
    pub(crate) fn twin(self) -> Self {
        Self(!self.0)
    }
}

/// Says how a call ended. A call that timed out or was cancelled is unanswered and has none of
/// these outcomes; see [`crate::balance::PickGuard::timed_out`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The endpoint responded, and the response is not a server failure.
    Success,
    /// No connection could be made: the endpoint is ejected at once.
    ConnectFailed,
    /// The call failed on an open connection (a 5xx, a server-side gRPC status, a broken
    /// connection): counts towards an ejection.
    Failed,
}

impl Outcome {
    pub(crate) fn failure(self) -> Option<Failure> {
        match self {
            Self::Success => None,
            Self::ConnectFailed => Some(Failure::Connect),
            Self::Failed => Some(Failure::Other),
        }
    }
}

/// What is recorded of a call besides its outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallLabel {
    /// The hash by which the endpoint was picked.
    pub(crate) key: Option<u64>,
    /// Whether the server has refused the call because it has too many.
    pub(crate) is_shed: bool,
    pub(crate) record: CallRecord,
}

/// Holds the live statistics of one endpoint.
#[derive(Debug)]
pub struct EndpointStats {
    cell: Cell,
    key: EndpointKey,
    counts: Counts,
    outlier: OutlierState,
    history: Mutex<History>,
    response_times: ResponseTimes,
    pub(crate) backlog: Backlog,
    pub(crate) streams: Streams,
    pub(crate) liveness: Liveness,
    /// The addresses of its host name. Their type is that of `call::host_name`, a later layer,
    /// because they are endpoints with a balancer themselves.
    pub(crate) host_name: AssertUnwindSafe<OnceLock<Arc<dyn Any + Send + Sync>>>,
}

#[derive(Debug, Default)]
struct Counts {
    failures_in_row: AtomicU16,
    errors: AtomicU32,
    timeouts: AtomicU32,
    cancelled: AtomicU32,
    abandoned: AtomicU32,
    /// Picks that led to no call.
    unused: AtomicU32,
    /// Calls that an intention or a rate limit refused.
    refused: AtomicU32,
    /// Calls that the registry compares between endpoints.
    bad: AtomicU32,
}

/// What outlier detection (`judging`) remembers of one endpoint, besides its ejection mark.
#[derive(Debug, Default)]
struct OutlierState {
    weight: Weight,
    /// The number of ejections in a row. Each one doubles the duration of the next.
    ejections_in_row: AtomicU16,
    /// When the last ejection ended.
    restored_at_ms: AtomicU64,
    /// Whether the registry says that several callers fail at the endpoint.
    is_suspect: AtomicBool,
    /// Whether the last call since the registry's verdict was good.
    is_cleared: AtomicBool,
    /// Whether it was last penalized for a call that it ended itself, and has left no call
    /// unanswered since.
    fails_quickly: AtomicBool,
}

impl EndpointStats {
    /// Builds the statistics of a new endpoint, with a cell in the load table of its service.
    pub(crate) fn new(table: &mut LoadTable) -> Self {
        let cell = table.cell();
        let key = EndpointKey(cell.shared().next_key());
        Self {
            cell,
            key,
            counts: Counts::default(),
            outlier: OutlierState::default(),
            history: Mutex::default(),
            response_times: ResponseTimes::default(),
            backlog: Backlog::default(),
            streams: Streams::default(),
            liveness: Liveness::default(),
            host_name: AssertUnwindSafe::default(),
        }
    }

    /// Returns the part that picks read.
    #[inline]
    #[must_use]
    pub fn load(&self) -> &EndpointLoad {
        self.cell.load()
    }

    /// Returns the number of its cell in the load table.
    #[inline]
    pub(crate) fn cell(&self) -> u32 {
        self.cell.number()
    }

    #[inline]
    fn shared(&self) -> &EjectionState {
        self.cell.shared()
    }

    /// Returns the key by which a retry excludes this endpoint.
    #[inline]
    #[must_use]
    pub fn key(&self) -> EndpointKey {
        self.key
    }

    /// Returns the clock of the service.
    #[inline]
    #[must_use]
    pub fn clock(&self) -> &Clock {
        self.shared().clock()
    }

    /// Returns the calls in flight.
    #[inline]
    #[must_use]
    pub fn in_flight(&self) -> u64 {
        self.load().in_flight()
    }

    /// Returns the calls in flight that are no streams.
    #[inline]
    pub(crate) fn in_flight_without_streams(&self) -> u64 {
        let streams = self.streams.count(|| self.clock().micros());
        self.in_flight().saturating_sub(streams.into())
    }

    /// Returns how long the calls of the service's routes are.
    #[inline]
    pub(crate) fn route_lengths(&self) -> &RouteLengths {
        &self.shared().route_lengths
    }

    /// Reports whether the registry lists the endpoint as critical, and another as healthy.
    pub(crate) fn is_given_up(&self) -> bool {
        self.liveness.is_critical() && self.shared().has_eligible()
    }

    /// Returns the number of calls since the endpoint is known.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.load().calls()
    }

    /// Returns the number of failures since the endpoint is known, refused connections and timeouts
    /// included; wraps after 2^32.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.errors() + u64::from(self.counts.timeouts.load(Relaxed))
    }

    /// Returns the number of failures without timeouts, which are [`Self::unanswered`].
    pub(crate) fn errors(&self) -> u64 {
        self.counts.errors.load(Relaxed).into()
    }

    /// Returns the number of calls that timed out, or were cancelled before their response; wraps
    /// after 2^32.
    #[must_use]
    pub fn unanswered(&self) -> u64 {
        u64::from(self.counts.timeouts.load(Relaxed))
            + u64::from(self.counts.cancelled.load(Relaxed))
    }

    /// Returns the calls that ended without an outcome: cancelled, or the caller panicked.
    #[must_use]
    pub fn abandoned(&self) -> u64 {
        self.counts.abandoned.load(Relaxed).into()
    }

    /// Returns the failures and timeouts since the last success; stops at 65,535.
    #[must_use]
    pub fn failures_in_row(&self) -> u32 {
        self.counts.failures_in_row.load(Relaxed).into()
    }

    /// Returns the moving average of the duration of calls.
    #[inline]
    #[must_use]
    pub fn latency(&self) -> &Latency {
        self.load().latency()
    }

    /// Returns the recent times to a response.
    #[inline]
    pub(crate) fn response_times(&self) -> &ResponseTimes {
        &self.response_times
    }

    /// Reports whether any endpoint of the service has ever given a good response.
    pub(crate) fn service_has_answered(&self) -> bool {
        self.shared().recent().latency_us() != 0
    }

    /// Records that a response of unknown outcome began.
    pub(crate) fn note_head(&self) {
        self.response_times.end_silence();
        self.note_reachable();
    }

    /// Records that a response of unknown outcome began after `took_us`.
    pub(crate) fn time_head(&self, took_us: u32, now_us: u64) {
        self.note_head();

        // The call may still fail, and a failure must not make the endpoint look faster.
        if took_us as f32 > self.latency().average() {
            self.latency().observe(took_us as f32, now_us / 1000);
        }
    }

    /// Records the time to a good response.
    #[inline]
    pub(crate) fn time_success(&self, took_us: u32, now_us: u64) {
        self.response_times.answered(took_us, now_us);
        self.shared().recent().answered(took_us);
        self.latency().observe(took_us as f32, now_us / 1000);
    }

    /// Records the time that a call waited in vain: a lower bound of the latency.
    pub(crate) fn time_failure(&self, took_us: u32, now_us: u64) {
        self.response_times.failed(took_us, now_us);

        // Failing is fast. It must not make the endpoint look faster than before or than its peers.
        let endpoint_us = self.latency().average();
        let service_us = self.shared().recent().latency_us() as f32;
        let sample_us = endpoint_us.max(service_us).max(took_us as f32);
        self.latency().observe(sample_us, now_us / 1000);
    }

    /// Returns the load that the server reported last, if it ever did.
    #[must_use]
    pub fn report(&self, now_ms: u64) -> Option<Report> {
        self.load().report(now_ms)
    }

    /// Records a load report that came at `now_ms` of the service's clock.
    pub fn note_report(&self, load: Load, now_ms: u64) {
        self.load().note_report(load, now_ms);
    }

    /// Reports whether the endpoint is ejected at `now_ms` of its clock, or a trial request is
    /// under way.
    #[inline]
    #[must_use]
    pub fn is_ejected(&self, now_ms: u64) -> bool {
        self.load().is_ejected(now_ms)
    }

    /// Reports whether it is ejected because a connection has failed.
    #[inline]
    pub(crate) fn is_unreachable(&self) -> bool {
        self.failures_in_row() > 0
            && self.is_ejected(self.clock().coarse())
            && !self.load().is_soft_ejection()
    }

    /// Reports whether a call has claimed the trial request that can end its ejection.
    pub(crate) fn is_on_trial(&self) -> bool {
        self.load().is_on_trial()
    }

    /// Counts a call that ended without an outcome.
    pub(crate) fn abandon(&self) {
        self.counts.abandoned.fetch_add(1, Relaxed);
    }

    /// Counts a pick that led to no call.
    pub(crate) fn count_unused(&self) {
        self.counts.unused.fetch_add(1, Relaxed);
    }

    /// Returns how many of [`Self::calls`] were only picks; wraps after 2^32.
    pub(crate) fn unused(&self) -> u64 {
        self.counts.unused.load(Relaxed).into()
    }

    /// Reports whether a call that has waited this long would usually have its response.
    pub(crate) fn is_overdue(&self, waited_us: u32) -> bool {
        if !self.service_has_answered() {
            return false;
        }
        let usual_us = self.shared().recent().latency_us();
        waited_us > usual_us.saturating_add(OVERDUE_MARGIN_US)
    }

    /// Counts a call that was cancelled before its response.
    pub(crate) fn count_cancelled(&self, label: &CallLabel) {
        self.counts.cancelled.fetch_add(1, Relaxed);
        let call = self.failed_call(Failure::Cancelled, label);
        self.shared().calls.add(call);
    }

    /// See [`super::CallLog::pending`].
    #[inline]
    pub(crate) fn pending(&self, record: &CallRecord) -> Option<Arc<PendingCall>> {
        self.shared()
            .calls
            .pending(self.key.0, record, self.clock())
    }

    /// Counts a raw connection to the endpoint as open.
    pub(crate) fn open_connection(&self) -> OpenConnection {
        OpenConnection::of_caller(&self.shared().calls, self.clock())
    }

    /// Returns the value that marks a request to the endpoint as reported.
    pub(crate) fn report_mark(&self) -> Option<&HeaderValue> {
        self.shared().mark.get()?.as_ref()
    }

    /// Logs a call that has got a good response.
    #[inline]
    pub(crate) fn log_success(&self, label: &CallLabel) {
        // Without a route, the counters say all about a success.
        if !label.record.route.is_empty() {
            self.shared().calls.add(self.ended_call(None, label));
        }
    }

    fn failed_call(&self, failure: Failure, label: &CallLabel) -> EndedCall {
        EndedCall {
            is_failed: true,
            ..self.ended_call(Some(failure), label)
        }
    }

    #[inline]
    fn ended_call(&self, failure: Option<Failure>, label: &CallLabel) -> EndedCall {
        EndedCall {
            record: label.record,
            endpoint: Some(self.key.0),
            failure,
            is_failed: false,
            ended_ms: self.clock().coarse(),
        }
    }

    /// Returns the numbers of refused calls, and of those that the registry compares; both wrap
    /// after 2^32.
    pub(crate) fn refused_and_bad(&self) -> (u64, u64) {
        (
            self.counts.refused.load(Relaxed).into(),
            self.counts.bad.load(Relaxed).into(),
        )
    }

    /// Records how a call ended; takes effect at once, for every clone and every snapshot.
    pub fn record(&self, outcome: Outcome) {
        drop(self.record_end(outcome.failure(), &CallLabel::default()));
    }

    /// Judges a call, and counts it. Unless it is a success, it is logged when the result is dropped.
    #[inline]
    pub(crate) fn record_end(
        &self,
        failure: Option<Failure>,
        label: &CallLabel,
    ) -> Option<DeferredCall> {
        let Some(failure) = failure else {
            self.add_to_history(Class::Good, label);
            self.note_success();
            self.log_success(label);
            return None;
        };
        let log = &self.shared().calls;

        // A refusal by Callboard itself has no class, and says nothing about the endpoint.
        if let Some(class) = failure.class() {
            let is_intended = log.is_intended(failure, &label.record);
            if is_intended {
                self.add_to_history(Class::Good, label);
                self.note_success();
            }
            let counts_as_failure = !is_intended && self.judge(failure, class, label);
            if !counts_as_failure {
                return Some(DeferredCall::new(
                    log,
                    self.ended_call(Some(failure), label),
                ));
            }
        }

        match failure {
            // The guard counts these, because not every cancelled call is judged.
            Failure::Cancelled => return None,
            Failure::Timeout => self.counts.timeouts.fetch_add(1, Relaxed),
            _ if failure.class().is_none() => self.counts.refused.fetch_add(1, Relaxed),
            _ => self.counts.errors.fetch_add(1, Relaxed),
        };
        Some(DeferredCall::new(log, self.failed_call(failure, label)))
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a call to the history of the endpoint and to that of its service. Returns the
    /// endpoint's last calls of that class, as [`History::of`] does. `None`, and nothing is added,
    /// if the call's key or client is at fault and not the endpoint.
    fn add_to_history(&self, class: Class, label: &CallLabel) -> Option<u64> {
        let mut history = self.history();
        let now_ms = self.clock().coarse();
        let is_key_at_fault = label
            .key
            .is_some_and(|key_hash| history.blames_key(key_hash, class, now_ms));
        let client = label.record.client;
        let is_client_at_fault =
            client.is_some_and(|client| history.clients.blames(client, class, now_ms));
        if is_key_at_fault || is_client_at_fault {
            return None;
        }

        history.push(class, now_ms);
        self.shared().recent().add(self.key.0, class, &history);
        self.outlier.is_cleared.store(class == Class::Good, Relaxed);
        Some(history.of(class))
    }
}

#[cfg(test)]
#[path = "stats_tests.rs"]
mod tests;
