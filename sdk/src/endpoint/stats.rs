//! This process's statistics for one endpoint: counts of outcomes, response times, and its last calls.
//!
//! A snapshot passes the statistics on to its successor by instance id and address. Written by the guard of a pick.
//! `judging` decides about ejections; the part that most policies read is `load`.

mod judging;

use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed};

use super::load_table::{Cell, LoadTable};
use super::recent_calls::History;
use super::response_times::ResponseTimes;
use super::tally::Tally;
use super::{Clock, EjectionState, EndpointLoad, Latency, Load, Report};

/// The margin over the service's usual response time after which a cancelled call is overdue, in microseconds.
const OVERDUE_MARGIN: u32 = 1_000;

/// Identifies an endpoint of one service within this process, across snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointKey(u32);

impl EndpointKey {
    /// Returns the key as a number: endpoints are numbered in the order in which this process first saw them.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0.into()
    }
}

/// Says how a call ended. A call that timed out or was cancelled is unanswered and has none of these outcomes; see
/// [`crate::balance::PickGuard::timed_out`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The endpoint responded, and the response is not a server failure.
    Success,
    /// No connection could be made: the endpoint is ejected at once.
    ConnectFailed,
    /// The call failed on an open connection (a 5xx, a server-side gRPC status, a broken connection): counts towards an
    /// ejection.
    Failed,
}

/// Holds the live statistics of one endpoint.
#[derive(Debug)]
#[repr(C)]
pub struct EndpointStats {
    cell: Cell,
    key: EndpointKey,
    successes: AtomicU32,
    /// Bad calls of this interval: failed or overdue.
    failures: AtomicU32,
    failures_in_row: AtomicU16,
    level: AtomicU16,
    history: AtomicU64,
    response_times: ResponseTimes,
    errors: AtomicU32,
    timeouts: AtomicU32,
    cancelled: AtomicU32,
    abandoned: AtomicU32,
}

impl EndpointStats {
    /// Builds the statistics of a new endpoint, with a cell in the load table of its service.
    pub(crate) fn new(table: &mut LoadTable) -> Self {
        let cell = table.cell();
        Self {
            successes: AtomicU32::new(0),
            failures: AtomicU32::new(0),
            errors: AtomicU32::new(0),
            timeouts: AtomicU32::new(0),
            cancelled: AtomicU32::new(0),
            abandoned: AtomicU32::new(0),
            history: AtomicU64::new(0),
            response_times: ResponseTimes::default(),
            failures_in_row: AtomicU16::new(0),
            level: AtomicU16::new(0),
            key: EndpointKey(cell.shared().next_key()),
            cell,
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

    /// Returns the number of calls since the endpoint is known.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.load().calls()
    }

    /// Returns the number of failures since the endpoint is known, refused connections and timeouts included; wraps after
    /// 2^32.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.errors() + u64::from(self.timeouts.load(Relaxed))
    }

    /// Returns the number of failures without timeouts, which are [`Self::unanswered`].
    pub(crate) fn errors(&self) -> u64 {
        self.errors.load(Relaxed).into()
    }

    /// Returns the number of calls that timed out, or were cancelled before their response; wraps after 2^32.
    #[must_use]
    pub fn unanswered(&self) -> u64 {
        u64::from(self.timeouts.load(Relaxed)) + u64::from(self.cancelled.load(Relaxed))
    }

    /// Returns the calls that ended without an outcome: cancelled, or the caller panicked.
    #[must_use]
    pub fn abandoned(&self) -> u64 {
        self.abandoned.load(Relaxed).into()
    }

    /// Returns the failures and timeouts since the last success; stops at 65,535.
    #[must_use]
    pub fn failures_in_row(&self) -> u32 {
        self.failures_in_row.load(Relaxed).into()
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
        self.shared().recent().latency() != 0
    }

    /// Records that a response of unknown outcome began after `took`, at `now`; both in microseconds.
    pub(crate) fn time_head(&self, took: u32, now: u64) {
        self.response_times.end_silence();
        if took as f32 > self.latency().average() {
            self.latency().observe(took as f32, now / 1000);
        }
    }

    /// Records the time to a good response.
    #[inline]
    pub(crate) fn time_success(&self, took: u32, now: u64) {
        self.response_times.answered(took);
        self.shared().recent().answered(took);
        self.latency().observe(took as f32, now / 1000);
    }

    /// Records the time that a call waited in vain: a lower bound of the latency.
    pub(crate) fn time_failure(&self, took: u32, now: u64) {
        self.response_times.failed(took);
        let known = self.latency().average().max(self.shared().recent().latency() as f32);
        self.latency().observe(known.max(took as f32), now / 1000);
    }

    /// Returns the load that the server reported last, if it ever did.
    #[must_use]
    pub fn report(&self, now: u64) -> Option<Report> {
        self.load().report(now)
    }

    /// Records a load report that came at `now`, in milliseconds of the service's clock.
    pub fn note_report(&self, load: Load, now: u64) {
        self.load().note_report(load, now);
    }

    /// Takes the counts since they were last taken; outlier detection does so once per interval.
    #[doc(hidden)]
    #[must_use]
    pub fn take_tally(&self) -> Tally {
        // Read first: in a large service most endpoints were not called, and their cache lines can stay shared.
        if self.successes.load(Relaxed) == 0 && self.failures.load(Relaxed) == 0 {
            return Tally::default();
        }
        Tally { successes: self.successes.swap(0, Relaxed), failures: self.failures.swap(0, Relaxed) }
    }

    /// Reports whether the endpoint is ejected at `now` of its clock, or a trial request is under way.
    #[inline]
    #[must_use]
    pub fn is_ejected(&self, now: u64) -> bool {
        self.load().is_ejected(now)
    }

    /// Counts a call that ended without an outcome.
    pub(crate) fn abandon(&self) {
        self.abandoned.fetch_add(1, Relaxed);
    }

    /// Reports whether a call that has waited this many microseconds would usually have its response.
    pub(crate) fn is_overdue(&self, waited: u32) -> bool {
        self.service_has_answered() && waited > self.shared().recent().latency().saturating_add(OVERDUE_MARGIN)
    }

    /// Counts a call that was cancelled before its response.
    pub(crate) fn count_cancelled(&self) {
        self.cancelled.fetch_add(1, Relaxed);
    }

    /// Records a call that was cancelled when it was overdue.
    pub(crate) fn record_overdue(&self) {
        self.failures.fetch_add(1, Relaxed);
        self.judge(0);
    }

    /// Records a call that timed out.
    pub(crate) fn record_timeout(&self) {
        self.timeouts.fetch_add(1, Relaxed);
        self.judge(self.count_in_row());
    }

    /// Records how a call ended; takes effect at once, forevery clone and every snapshot.
    pub fn record(&self, outcome: Outcome) {
        match outcome {
            Outcome::Success => {
                self.successes.fetch_add(1, Relaxed);
                self.remember(false);
                self.clear();
            }
            Outcome::ConnectFailed => {
                self.errors.fetch_add(1, Relaxed);
                self.count_in_row();
                self.eject_for_refusal();
            }
            Outcome::Failed => {
                self.errors.fetch_add(1, Relaxed);
                self.judge(self.count_in_row());
            }
        }
    }

    /// Adds a call to the history of the endpoint and to that of its service.
    fn remember(&self, is_bad: bool) -> History {
        // Of two calls that end at the same moment one may be lost, which changes no rate.
        let history = History(self.history.load(Relaxed)).with(is_bad);
        self.history.store(history.0, Relaxed);
        self.shared().recent().add(self.key.0, history);
        history
    }

    /// Counts a failure or a timeout, and returns how many there were in a row.
    fn count_in_row(&self) -> u32 {
        self.failures.fetch_add(1, Relaxed);
        let more = |row: u16| Some(row.saturating_add(1));
        let before = self.failures_in_row.fetch_update(Relaxed, Relaxed, more).unwrap_or(u16::MAX);
        u32::from(before.saturating_add(1))
    }
}

#[cfg(test)]
#[path = "stats_tests.rs"]
mod tests;
