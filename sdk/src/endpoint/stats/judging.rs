//! Decides which weight an endpoint has, and when it is ejected, gets a trial request and comes
//! back.
//!
//! An ejection is hard (a connection was refused) or soft (its weight would be too low to notice a
//! recovery). Soft ejections are limited to a share of the service, see `ejection`.

use std::sync::atomic::Ordering::Relaxed;

use callboard_proto::api::traffic::EjectionCause;

use super::{EndpointStats, Standing};
use crate::endpoint::clock::millis;
use crate::endpoint::failure::{Class, Failure};
use crate::endpoint::load::EjectionMark;
use crate::endpoint::recent_calls::Verdict;
use crate::endpoint::weight::Weight;

/// The weight of an endpoint on which the registry has a verdict.
const SUSPECT: f32 = 1.0 / 32.0;
/// Keys differ between endpoints, and so do their statuses. They count only after this many in a
/// row.
const KEYED_IN_ROW: u32 = 12;

// The flags of an ejection for a refused connection, for failures in a row, and for being worse
// than the peers.
const REFUSED: u64 = 0;
const IN_ROW: u64 = EjectionMark::SOFT;
const WORSE: u64 = EjectionMark::SOFT | EjectionMark::OUTLIER;

impl EndpointStats {
    /// Claims the one trial request to an endpoint whose ejection time is over. True when the
    /// caller may call: the endpoint is not ejected, or this call is the trial.
    pub(crate) fn claim(&self) -> bool {
        let seen = self.load().mark();
        if seen == EjectionMark::NONE {
            return true;
        }
        // Once per trial, so the exact time is affordable; the coarse clock may have stood still.
        let now = self.clock().exact();
        let trial = EjectionMark::new(
            now + self.shared().rule().trial(),
            seen.flags(WORSE) | EjectionMark::TRIAL,
        );
        seen.until() <= now && self.shared().replace_mark(self.load(), seen, trial)
    }

    /// Returns the share of its calls that the endpoint keeps while it is not ejected.
    pub(crate) fn weight(&self, now: u64) -> f32 {
        // An ejected endpoint needs its trial request.
        let is_suspect = self.is_suspect() && self.load().mark() == EjectionMark::NONE;
        self.standing
            .weight
            .at(now)
            .min(if is_suspect { SUSPECT } else { 1.0 })
    }

    /// Reports whether the endpoint gets hardly any calls.
    pub(crate) fn is_avoided(&self, now: u64) -> bool {
        self.is_ejected(now) || self.weight(now) < Weight::USABLE
    }

    fn is_suspect(&self) -> bool {
        self.standing.is_suspect.load(Relaxed) && !self.standing.is_cleared.load(Relaxed)
    }

    /// Follows the registry's verdict.
    pub(crate) fn set_suspect(&self, is_suspect: bool) {
        let is_suspect = is_suspect && self.shared().rule().compares();
        match (
            self.standing.is_suspect.swap(is_suspect, Relaxed),
            is_suspect,
        ) {
            (false, true) => self.shared().suspects.fetch_add(1, Relaxed),
            (true, false) => self.shared().suspects.fetch_sub(1, Relaxed),
            _ => return,
        };
        self.standing.is_cleared.store(false, Relaxed);
    }

    /// Compares the endpoint with its peers after a call that was not good. Returns whether the
    /// call is a failure.
    pub(super) fn judge(&self, failure: Failure, class: Class, key: Option<u64>) -> bool {
        let shared = self.shared();
        let mark = self.load().mark();
        let is_certain = class == Class::Failed;
        if failure == Failure::Connect {
            self.count_in_row();
            self.eject_for(REFUSED);
            return true;
        }
        let Some(bad) = self.remember(class, key) else {
            return is_certain;
        };
        shared.bad_calls.fetch_add(1, Relaxed);
        self.counts.bad.fetch_add(key.is_none().into(), Relaxed);
        let in_row = if is_certain && failure != Failure::Cancelled {
            self.count_in_row()
        } else {
            0
        };
        let now = self.clock().exact();
        let on_trial = mark.has(EjectionMark::TRIAL);
        let is_unanswered = matches!(failure, Failure::Timeout | Failure::Cancelled);
        if is_unanswered && mark == EjectionMark::NONE {
            shared.note_unanswered(now);
        }
        let compares = shared.rule().compares()
            && (is_certain || key.is_none() || bad.trailing_ones() >= KEYED_IN_ROW);
        let (cause, weight) =
            match shared.judge(self.key.0, class, bad, self.standing.weight.is_lowered(now)) {
                _ if is_unanswered && shared.is_overloaded() => return true,
                Verdict::Worse(weight) if compares => (WORSE, weight),
                _ if !is_certain => {
                    self.clear();
                    return self.is_suspect();
                }
                Verdict::Alike if on_trial => {
                    self.restore(mark);
                    return true;
                }
                Verdict::Worse(_) | Verdict::Open
                    if on_trial || in_row >= shared.rule().failures_max =>
                {
                    (IN_ROW, 0.0)
                }
                _ => return true,
            };
        if on_trial || weight < Weight::USABLE {
            self.eject_for(cause);
        }
        if self.load().mark() == EjectionMark::NONE && shared.rule().share_max > 0 {
            self.standing.weight.lower(weight, now);
            self.clock().keep_until(shared.lowest.lower(weight, now));
        }
        true
    }

    /// Counts a failure or a timeout, and returns how many there were in a row.
    fn count_in_row(&self) -> u32 {
        let more = |row: u16| Some(row.saturating_add(1));
        u32::from(
            self.counts
                .failures_in_row
                .fetch_update(Relaxed, Relaxed, more)
                .unwrap_or(u16::MAX),
        ) + 1
    }

    /// Ends an ejection for refused connections, because a response has begun.
    pub(super) fn note_reachable(&self) {
        let seen = self.load().mark();
        if seen.flags(EjectionMark::SOFT | EjectionMark::TRIAL) == EjectionMark::TRIAL {
            self.restore(seen);
        }
    }

    /// Ends failures in a row and ejection after a success.
    pub(super) fn clear(&self) {
        self.counts.failures_in_row.store(0, Relaxed);
        let seen = self.load().mark();
        // The success of a call that began before the ejection says little about an outlier.
        if seen != EjectionMark::NONE
            && (seen.has(EjectionMark::TRIAL) || !seen.has(EjectionMark::OUTLIER))
        {
            self.restore(seen);
        }
    }

    /// Ends the ejection that was read as `seen`.
    fn restore(&self, seen: EjectionMark) {
        if self
            .shared()
            .replace_mark(self.load(), seen, EjectionMark::NONE)
        {
            self.standing
                .restored_at
                .store(self.clock().exact(), Relaxed);
            if !seen.has(EjectionMark::OUTLIER) {
                self.standing.level.store(0, Relaxed);
            }
        }
    }

    /// Returns why it is avoided. An ejection lasts until a call succeeds again.
    pub(crate) fn ejection_cause(&self) -> Option<EjectionCause> {
        match self.load().mark() {
            EjectionMark::NONE if self.is_suspect() => Some(EjectionCause::Peers),
            EjectionMark::NONE => self
                .is_avoided(self.clock().coarse())
                .then_some(EjectionCause::Outlier),
            mark if mark.has(EjectionMark::OUTLIER) => Some(EjectionCause::Outlier),
            mark if mark.has(EjectionMark::SOFT) => Some(EjectionCause::Failures),
            _ => Some(EjectionCause::Connect),
        }
    }

    fn eject_for(&self, cause: u64) {
        let load = self.load();
        let shared = self.shared();
        let now = self.clock().exact();
        let seen = load.mark();
        let Standing {
            level,
            restored_at,
            weight,
            ..
        } = &self.standing;
        if !seen.has(EjectionMark::TRIAL) && seen.until() > now {
            // Calls that began before the ejection fail together: one event, which does not
            // lengthen the ejection. But a refused connection turns a soft ejection
            // into a hard one.
            if cause == REFUSED {
                shared.replace_mark(load, seen, EjectionMark::new(seen.until(), REFUSED));
            }
            return;
        }
        // After a failed trial the first reason still holds.
        let is_hard =
            cause == REFUSED || seen != EjectionMark::NONE && !seen.has(EjectionMark::SOFT);
        let flags = if is_hard {
            REFUSED
        } else {
            cause | seen.flags(WORSE)
        };
        let rule = shared
            .rule()
            .outliers
            .as_ref()
            .filter(|_| seen == EjectionMark::NONE);
        let calm = rule.map_or(0, |rule| {
            now.saturating_sub(restored_at.load(Relaxed)) / millis(rule.interval).max(1)
        });
        let next = level
            .load(Relaxed)
            .saturating_sub(calm.try_into().unwrap_or(u16::MAX))
            .saturating_add(1);
        let until = now
            + shared
                .rule()
                .pause_for(flags == WORSE, next.into(), fastrand::u32(..));
        if shared.replace_mark(load, seen, EjectionMark::new(until, flags)) {
            level.store(next, Relaxed);
            weight.restore();
            shared.ejections.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for EndpointStats {
    fn drop(&mut self) {
        // An endpoint that left while it was avoided must not keep picks of the others on the slow
        // path.
        self.set_suspect(false);
        if self.load().mark() != EjectionMark::NONE {
            self.restore(self.load().mark());
        }
    }
}
