//! What this process learnt about one endpoint, in atomics that calls to other endpoints hardly slow down.
//!
//! Decides when an endpoint is ejected, gets a trial request and comes back. An ejection is hard (a connection was
//! refused) or soft (its calls fail or are overdue, and those of its peers are not); soft ejections are limited to a share of the
//! service, see `ejection`. A snapshot passes the statistics on to its successor by instance id and address. Written by
//! the guard of a pick; the part that policies read is `load`.

use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering::Relaxed};

use callboard_proto::api::traffic::EjectionCause;

use super::load::EjectionMark;
use super::load_table::{Cell, LoadTable};
use super::recent_calls::{History, Verdict};
use super::response_times::ResponseTimes;
use super::tally::Tally;
use super::{Clock, EjectionState, EndpointLoad, Latency, Load, Report};

/// A cancelled call is overdue if it waited so much longer than calls to its service usually do, in microseconds.
const OVERDUE_MARGIN: u32 = 1_000;

/// The latency of an endpoint that would be ejected if there were room, in microseconds.
const PENALTY_MICROS: f32 = 5_000_000.0;

/// Why an endpoint is ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Refused,
    FailuresInRow,
    Outlier,
    Peers,
}

/// Identifies an endpoint of one service within this process, across snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EndpointKey(u32);

impl EndpointKey {
    /// Returns the number behind it: endpoints are numbered in the order in which this process first saw them.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0.into()
    }
}

/// Says how a call ended. A call that timed out or was cancelled is unanswered and has none of these outcomes; see
/// [`crate::balance::PickGuard::timed_out`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The endpoint answered, and the answer does not speak against it.
    Success,
    /// No connection could be made: the endpoint is ejected at once.
    ConnectFailed,
    /// The call failed on an open connection (a 5xx, a server-side gRPC status, a broken connection): counts towards an
    /// ejection.
    Failed,
}

/// Holds the live statistics of one endpoint.
#[derive(Debug)]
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
    #[must_use]
    pub fn take_tally(&self) -> Tally {
        // Read before written: most of many endpoints were not called, and their cache lines stay shared.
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

    /// Reports whether a call that has waited so many microseconds would usually have its response.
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

    /// Claims the one trial request to an endpoint whose ejection time is over. True when the caller may call: the
    /// endpoint is not ejected, or this call is the trial.
    pub(crate) fn claim(&self) -> bool {
        let seen = self.load().mark();
        if seen == EjectionMark::NONE {
            return true;
        }
        // Once per trial, so the exact time is affordable; the coarse clock may have stood still.
        let clock = self.clock();
        let now = clock.exact();
        if seen.until() > now {
            return false;
        }
        let until = now + self.shared().rule().trial();
        let kept = seen.flags(EjectionMark::SOFT | EjectionMark::OUTLIER | EjectionMark::BY_PEERS);
        let won = self.load().settle(seen, EjectionMark::new(until, kept | EjectionMark::TRIAL));
        if won {
            clock.keep_until(until);
        }
        won
    }

    /// Records how a call ended; takes effect at once, for every clone and every snapshot.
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
                self.eject_for(Cause::Refused);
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

    /// Decides about an ejection after a bad call, which was the `in_row`-th failure in a row.
    fn judge(&self, in_row: u32) {
        let (shared, mark) = (self.shared(), self.load().mark());
        let on_trial = mark.has(EjectionMark::TRIAL);
        let cause = match shared.judge(self.key.0, self.remember(true)) {
            Verdict::Outlier if shared.rule().outliers.is_some() => Cause::Outlier,
            Verdict::Alike if on_trial => return self.restore(mark),
            Verdict::Outlier | Verdict::Open if on_trial || in_row >= shared.rule().failures_max => {
                Cause::FailuresInRow
            }
            _ => return,
        };
        if !self.eject_for(cause) && self.load().mark() == EjectionMark::NONE {
            // Too many endpoints are ejected. Policies that go by latency avoid this one all the same.
            self.response_times.penalize();
            self.latency().observe(PENALTY_MICROS, self.clock().exact());
        }
    }

    /// Counts a failure or a timeout, and returns how many there were in a row.
    fn count_in_row(&self) -> u32 {
        self.failures.fetch_add(1, Relaxed);
        let more = |row: u16| Some(row.saturating_add(1));
        let before = self.failures_in_row.fetch_update(Relaxed, Relaxed, more).unwrap_or(u16::MAX);
        u32::from(before.saturating_add(1))
    }

    /// Ends failures in a row and ejection after a success. Reads before it writes, so that the cache line of a healthy
    /// endpoint stays shared.
    fn clear(&self) {
        if self.failures_in_row.load(Relaxed) != 0 {
            self.failures_in_row.store(0, Relaxed);
        }
        let seen = self.load().mark();
        // The success of a call that began before the ejection says little about an outlier.
        if seen == EjectionMark::NONE
            || seen.flags(EjectionMark::OUTLIER | EjectionMark::TRIAL) == EjectionMark::OUTLIER
        {
            return;
        }
        self.restore(seen);
    }

    /// Ends the ejection that was read as `seen`.
    fn restore(&self, seen: EjectionMark) {
        if !self.load().settle(seen, EjectionMark::NONE) {
            return;
        }
        if !seen.has(EjectionMark::OUTLIER) {
            self.level.store(0, Relaxed);
        }
        if seen.has(EjectionMark::SOFT) {
            self.shared().release();
        }
        self.shared().unmark();
    }

    /// Ejects an outlier; false when it is ejected already, or too many endpoints are.
    pub(crate) fn eject(&self) -> bool {
        self.eject_for(Cause::Outlier)
    }

    /// Ejects it because enough other clients did; false as for [`Self::eject`].
    pub(crate) fn eject_by_peers(&self) -> bool {
        self.eject_for(Cause::Peers)
    }

    /// Reports whether it is ejected for what this client saw itself, not for reports of other clients.
    pub(crate) fn is_ejected_by_own_calls(&self) -> bool {
        let seen = self.load().mark();
        seen != EjectionMark::NONE && !seen.has(EjectionMark::BY_PEERS)
    }

    /// Returns why it was ejected, until a call to it succeeds again.
    pub(crate) fn ejection_cause(&self) -> Option<EjectionCause> {
        match self.load().mark() {
            EjectionMark::NONE => None,
            mark if mark.has(EjectionMark::BY_PEERS) => Some(EjectionCause::Peers),
            mark if mark.has(EjectionMark::OUTLIER) => Some(EjectionCause::Outlier),
            mark if mark.has(EjectionMark::SOFT) => Some(EjectionCause::Failures),
            _ => Some(EjectionCause::Connect),
        }
    }

    /// Shortens the next ejection by one level; called for each interval without an ejection.
    pub(crate) fn relax(&self) {
        if self.load().mark() == EjectionMark::NONE && self.level.load(Relaxed) > 0 {
            let less = |level: u16| level.checked_sub(1);
            // Refused only at 0, which is the target.
            let _ = self.level.fetch_update(Relaxed, Relaxed, less);
        }
    }

    fn eject_for(&self, cause: Cause) -> bool {
        let (load, shared, clock) = (self.load(), self.shared(), self.clock());
        let now = clock.exact();
        let seen = load.mark();
        let is_ejected = !seen.has(EjectionMark::TRIAL) && seen.until() > now;
        if is_ejected {
            // Calls that began before the ejection fail together: one event, which does not lengthen the ejection. But
            // a refused connection turns a soft ejection into a hard one.
            let is_hard = cause == Cause::Refused && seen.has(EjectionMark::SOFT);
            if is_hard && load.settle(seen, EjectionMark::new(seen.until(), seen.flags(EjectionMark::TRIAL))) {
                shared.release();
            }
            return false;
        }
        let flags = match cause {
            Cause::Refused => 0,
            // After a failed trial the first reason still holds; for reports of peers it is this client's own
            // experience.
            Cause::Peers if seen != EjectionMark::NONE => {
                seen.flags(EjectionMark::SOFT | EjectionMark::OUTLIER | EjectionMark::BY_PEERS)
            }
            Cause::Outlier if seen.has(EjectionMark::SOFT) => EjectionMark::SOFT | EjectionMark::OUTLIER,
            _ if seen != EjectionMark::NONE => seen.flags(EjectionMark::SOFT | EjectionMark::OUTLIER),
            Cause::FailuresInRow => EjectionMark::SOFT,
            Cause::Outlier => EjectionMark::SOFT | EjectionMark::OUTLIER,
            Cause::Peers => EjectionMark::SOFT | EjectionMark::OUTLIER | EjectionMark::BY_PEERS,
        };
        let reserved = !seen.has(EjectionMark::SOFT) && flags & EjectionMark::SOFT != 0;
        if reserved && !shared.reserve() {
            return false;
        }
        let level = self.level.load(Relaxed).saturating_add(1);
        let until = now + shared.rule().pause_for(flags & EjectionMark::OUTLIER != 0, level.into(), fastrand::u32(..));
        if !load.settle(seen, EjectionMark::new(until, flags)) {
            if reserved {
                shared.release();
            }
            return false;
        }
        self.level.store(level, Relaxed);
        if seen.has(EjectionMark::SOFT) && flags & EjectionMark::SOFT == 0 {
            shared.release();
        }
        if seen == EjectionMark::NONE {
            shared.mark();
        }
        shared.count_ejection();
        clock.keep_until(until);
        true
    }
}

impl Drop for EndpointStats {
    fn drop(&mut self) {
        // An endpoint that left while ejected must not keep picks of the others on the slow path.
        let seen = self.load().mark();
        if seen != EjectionMark::NONE {
            self.shared().unmark();
        }
        if seen.has(EjectionMark::SOFT) {
            self.shared().release();
        }
    }
}

#[cfg(test)]
#[path = "stats_tests.rs"]
mod tests;
