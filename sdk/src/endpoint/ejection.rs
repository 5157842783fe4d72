//! The rule that ejects an endpoint after failures, and how many endpoints of one service are ejected.
//!
//! The rule is pure. [`EjectionState`] is what all endpoints of a service share: a count that lets a pick skip every
//! check while no endpoint is ejected, and the limit on soft ejections. Which result of a call is a failure is decided
//! by the caller, who records an [`super::Outcome`].

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::clock::{Clock, millis};
use super::outlier::Outliers;
use super::recent_calls::{History, RecentCalls, Verdict};

/// Holds the settings of passive ejection.
#[derive(Clone, Debug, PartialEq)]
pub struct Ejection {
    /// The number of consecutive failures or timeouts on open connections that ejects an endpoint, unless its peers
    /// fail alike. With [`Self::outliers`], half as many are enough where they set it clearly apart. A refused
    /// connection ejects it at once: the endpoint does not listen, and no request was lost.
    pub failures_max: u32,
    /// The duration of the first ejection; doubled with each further one that no success interrupts.
    pub pause_base: Duration,
    /// The maximum ejection.
    pub pause_max: Duration,
    /// The maximum share of a service's eligible endpoints that may be ejected at once for failed calls, in percent;
    /// one always may, unless this is 0. When calls to all endpoints fail, the endpoints are rarely the cause, and the
    /// rest has to carry the load. Refused connections do not count: a call to such an endpoint is certain to fail.
    pub share_max: u32,
    /// Outlier detection; `None` disables it.
    pub outliers: Option<Outliers>,
}

impl Default for Ejection {
    fn default() -> Self {
        Self {
            failures_max: 5,
            pause_base: Duration::from_secs(1),
            pause_max: Duration::from_secs(30),
            share_max: 50,
            outliers: Some(Outliers::default()),
        }
    }
}

impl Ejection {
    /// Returns the duration in milliseconds of the `level`-th ejection in a row (levels start at 1): the base doubled
    /// per level, capped, less up to a quarter by `random`, so that clients that ejected an endpoint together do not
    /// return to it together.
    #[doc(hidden)]
    #[must_use]
    pub fn pause(&self, level: u32, random: u32) -> u64 {
        pause(self.pause_base, self.pause_max, level, random)
    }

    /// As [`Self::pause`]; for an outlier by the durations of [`Outliers`], where those are longer.
    pub(super) fn pause_for(&self, is_outlier: bool, level: u32, random: u32) -> u64 {
        match &self.outliers {
            Some(outliers) if is_outlier => {
                pause(outliers.pause_base, outliers.pause_max, level, random).max(self.pause(level, random))
            }
            _ => self.pause(level, random),
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// The first field that cannot be used, and what is accepted.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        let wrong = |field, reason: &str| Err((field, reason.to_owned()));
        if self.failures_max == 0 {
            return wrong("ejection.failures_max", "must be at least 1");
        }
        if self.pause_base.is_zero() || self.pause_max < self.pause_base {
            return wrong("ejection.pause_base", "must be more than 0 and at most pause_max");
        }
        if self.share_max > 100 {
            return wrong("ejection.share_max", "is a percentage: at most 100");
        }
        self.outliers.as_ref().map_or(Ok(()), Outliers::check)
    }

    /// Returns how long, in milliseconds, the trial request after an ejection may take before another one is allowed.
    #[doc(hidden)]
    #[must_use]
    pub fn trial(&self) -> u64 {
        millis(self.pause_base).max(1)
    }
}

fn pause(base: Duration, max: Duration, level: u32, random: u32) -> u64 {
    let factor = 1u64 << level.saturating_sub(1).min(32);
    let full = millis(base).saturating_mul(factor).min(millis(max)).max(1);
    let spread = u128::from(full / 4) * u128::from(random) / u128::from(u32::MAX);
    full - u64::try_from(spread).unwrap_or(0)
}

/// Counts the ejected endpoints of one service; passed on from snapshot to snapshot.
#[derive(Debug, Default)]
pub struct EjectionState {
    rule: Ejection,
    clock: Clock,
    marked: AtomicU32,
    /// The number of marked endpoints whose ejection is soft.
    soft: AtomicU32,
    /// The number of eligible endpoints, of which `share_max` is a share.
    eligible: AtomicU32,
    keys: AtomicU32,
    /// When outlier detection last ran, in milliseconds of the clock.
    swept: AtomicU64,
    ejections: AtomicU64,
    /// Boxed, because every call writes it and every pick reads the fields above.
    recent: Box<RecentCalls>,
}

impl EjectionState {
    /// Builds the state of one service.
    #[must_use]
    pub fn new(rule: Ejection, clock: Clock) -> Self {
        Self { rule, clock, ..Self::default() }
    }

    /// Reports whether any endpoint is ejected or on trial: the only question that a pick asks on its fast path.
    #[inline]
    #[must_use]
    pub fn any(&self) -> bool {
        self.marked.load(Relaxed) != 0
    }

    /// Returns the settings.
    #[must_use]
    pub fn rule(&self) -> &Ejection {
        &self.rule
    }

    /// Returns the clock by which ejections are timed.
    #[inline]
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the number of endpoints that are ejected, on trial, or waiting for a trial request.
    #[inline]
    #[must_use]
    pub fn marked(&self) -> u32 {
        self.marked.load(Relaxed)
    }

    /// Returns the number of ejections since the service is known; a failed trial counts as one.
    #[must_use]
    pub fn ejections(&self) -> u64 {
        self.ejections.load(Relaxed)
    }

    #[inline]
    pub(super) fn recent(&self) -> &RecentCalls {
        &self.recent
    }

    /// Compares an endpoint with the other eligible ones.
    pub(super) fn judge(&self, key: u32, history: History) -> Verdict {
        let peers = self.eligible.load(Relaxed).saturating_sub(1);
        self.recent.judge(key, history, peers, self.rule.failures_max.div_ceil(2))
    }

    pub(super) fn count_ejection(&self) {
        self.ejections.fetch_add(1, Relaxed);
    }

    /// Sets the number of eligible endpoints.
    pub(crate) fn set_eligible(&self, len: u32) {
        self.eligible.store(len, Relaxed);
    }

    /// Returns how many more soft ejections are allowed.
    pub(crate) fn room(&self) -> u32 {
        self.soft_max().saturating_sub(self.soft.load(Relaxed))
    }

    fn soft_max(&self) -> u32 {
        let share = u64::from(self.eligible.load(Relaxed)) * u64::from(self.rule.share_max.min(100)) / 100;
        if self.rule.share_max == 0 { 0 } else { share.max(1) as u32 }
    }

    /// Reserves a soft ejection; false when the limit is reached.
    pub(super) fn reserve(&self) -> bool {
        let max = self.soft_max();
        let more = |soft: u32| (soft < max).then_some(soft + 1);
        self.soft.fetch_update(Relaxed, Relaxed, more).is_ok()
    }

    pub(super) fn release(&self) {
        self.soft.fetch_sub(1, Relaxed);
    }

    /// Reports whether outlier detection is due; true for one caller per interval.
    pub(crate) fn sweep_due(&self) -> bool {
        let Some(outliers) = &self.rule.outliers else { return false };
        let (now, then) = (self.clock.exact(), self.swept.load(Relaxed));
        let due = now >= then + millis(outliers.interval);
        due && self.swept.compare_exchange(then, now, Relaxed, Relaxed).is_ok()
    }

    pub(super) fn mark(&self) {
        self.marked.fetch_add(1, Relaxed);
    }

    pub(super) fn unmark(&self) {
        self.marked.fetch_sub(1, Relaxed);
    }

    pub(super) fn next_key(&self) -> u32 {
        self.keys.fetch_add(1, Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ejection_doubles_to_its_cap_and_jitter_only_shortens_it() {
        let rule = Ejection::default();
        let longest: Vec<u64> = (1..=7).map(|level| rule.pause(level, 0)).collect();
        assert_eq!(longest, [1000, 2000, 4000, 8000, 16000, 30000, 30000]);
        assert_eq!(rule.pause(1, u32::MAX), 750);
        assert_eq!(rule.pause(u32::MAX, 0), 30000);
    }
}
