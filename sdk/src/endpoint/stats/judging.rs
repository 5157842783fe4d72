//! Decides when an endpoint is ejected, gets a trial request and comes back.
//!
//! An ejection is hard (a connection was refused) or soft (its calls fail or are overdue, and those of its peers are
//! not). Soft ejections are limited to a share of the service, see `ejection`.

use std::sync::atomic::Ordering::Relaxed;

use callboard_proto::api::traffic::EjectionCause;

use super::EndpointStats;
use crate::endpoint::load::EjectionMark;
use crate::endpoint::recent_calls::Verdict;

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

impl EndpointStats {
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

    /// Decides about an ejection after a bad call, which was the `in_row`-th failure in a row.
    pub(super) fn judge(&self, in_row: u32) {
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

    /// Ends failures in a row and ejection after a success.
    pub(super) fn clear(&self) {
        self.failures_in_row.store(0, Relaxed);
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

    /// Ejects the endpoint because a connection was refused.
    pub(super) fn eject_for_refusal(&self) {
        self.eject_for(Cause::Refused);
    }

    /// Ejects an outlier; false when it is ejected already, or too many endpoints are.
    pub(crate) fn eject(&self) -> bool {
        self.eject_for(Cause::Outlier)
    }

    /// Ejects the endpoint because enough other clients did; false as for [`Self::eject`].
    pub(crate) fn eject_by_peers(&self) -> bool {
        self.eject_for(Cause::Peers)
    }

    /// Reports whether the endpoint is ejected because of this client's own calls, not the reports of other clients.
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
            // The update fails only if the level is already 0.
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
            // After a failed trial the first reason still holds; an ejection by peers then counts as this client's own.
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
