//! What this process learnt about one endpoint, in atomics that calls to other endpoints hardly slow down.
//!
//! Decides when an endpoint is ejected, gets a trial request and comes back. An ejection is hard (a connection was
//! refused) or soft (calls failed, or the endpoint is an outlier); soft ejections are limited to a share of the
//! service, see `ejection`. A snapshot passes the statistics on to its successor by instance id and address. Written by
//! the guard of a pick; the part that policies read is `load`.

use std::sync::atomic::{AtomicU16, AtomicU32, Ordering::Relaxed};

use callboard_proto::api::traffic::EjectionCause;

use super::load::EjectionMark;
use super::load_table::{Cell, LoadTable};
use super::tally::Tally;
use super::{Clock, EjectionState, EndpointLoad, Latency, Load, Report};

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

/// Says how a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The endpoint answered, and the answer does not speak against it.
    Success,
    /// No connection could be made: the endpoint is ejected at once.
    ConnectFailed,
    /// The call failed on an open connection: counts towards an ejection.
    Failed,
}

/// Holds the live statistics of one endpoint.
///
/// Every call reads `cell`, and writes its load and `successes` or `failures`. Allocations start at multiples of 16 and
/// take 64 bytes with the counts of an `Arc`, so no cache line (64 bytes) holds frequently written words of two
/// endpoints, wherever they are allocated, without an alignment that would leave half of the memory empty.
#[derive(Debug)]
#[repr(C)]
pub struct EndpointStats {
    cell: Cell,
    successes: AtomicU32,
    failures: AtomicU32,
    failures_in_row: AtomicU16,
    level: AtomicU16,
    key: EndpointKey,
    failures_ever: AtomicU32,
    abandoned: AtomicU32,
}

impl EndpointStats {
    /// Builds the statistics of a new endpoint, with a cell in the load table of its service.
    pub(crate) fn new(table: &mut LoadTable) -> Self {
        let cell = table.cell();
        Self {
            successes: AtomicU32::new(0),
            failures: AtomicU32::new(0),
            failures_ever: AtomicU32::new(0),
            abandoned: AtomicU32::new(0),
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

    /// Returns the number of failures since the endpoint is known, refused connections included; wraps after 2^32.
    #[must_use]
    pub fn failures(&self) -> u64 {
        self.failures_ever.load(Relaxed).into()
    }

    /// Returns the calls that ended without an outcome: cancelled, or the caller panicked.
    #[must_use]
    pub fn abandoned(&self) -> u64 {
        self.abandoned.load(Relaxed).into()
    }

    /// Returns the failures since the last success; stops at 65,535.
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

    /// Counts a call that ended without an outcome, which says nothing about the endpoint.
    pub(crate) fn abandon(&self) {
        self.abandoned.fetch_add(1, Relaxed);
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
                self.clear();
            }
            Outcome::ConnectFailed => {
                self.count_failure();
                self.eject_for(Cause::Refused);
            }
            Outcome::Failed => {
                let row = self.count_failure();
                let on_trial = self.load().mark().has(EjectionMark::TRIAL);
                if on_trial || row >= self.shared().rule().failures_max {
                    self.eject_for(Cause::FailuresInRow);
                }
            }
        }
    }

    /// Returns the failures in a row, this one included.
    fn count_failure(&self) -> u32 {
        self.failures.fetch_add(1, Relaxed);
        self.failures_ever.fetch_add(1, Relaxed);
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
