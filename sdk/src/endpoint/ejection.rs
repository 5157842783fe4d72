//! The rule that ejects an endpoint after failures, and how many endpoints of one service are
//! ejected.
//!
//! The rule is pure. [`EjectionState`] is what all endpoints of a service share: a count that lets
//! a pick skip every check while no endpoint is ejected, and the limit on soft ejections. Which
//! result of a call is a failure is decided by the caller, who records an [`super::Outcome`].

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::HeaderValue;

use super::call_log::CallLog;
use super::clock::{Clock, millis};
use super::failure::Class;
use super::load::{EjectionMark, EndpointLoad};
use super::outlier::Outliers;
use super::recent_calls::{LatestCalls, OutlierCandidate, PeerComparison, RecentCalls};
use super::route_lengths::RouteLengths;
use super::weight::Weight;

/// How long a service counts as overloaded after calls timed out everywhere.
const OVERLOAD_LASTS_MS: u64 = 15_000;

/// Holds the settings of passive ejection.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Ejection {
    /// The number of consecutive failures or timeouts on open connections that ejects an endpoint,
    /// unless its peers fail alike. With [`Self::outliers`], half as many are enough where
    /// they set it clearly apart. A refused connection ejects it at once: the endpoint does
    /// not listen, and no request was lost.
    pub failures_max: u32,
    /// The duration of the first ejection; doubled with each further one that no success
    /// interrupts.
    pub pause_base: Duration,
    /// The maximum ejection.
    pub pause_max: Duration,
    /// The maximum share of a service's eligible endpoints that may be ejected at once for failed
    /// calls, in percent; one always may. Further failing endpoints get a low weight instead.
    /// 0 disables both. Refused connections do not count: a call to such an endpoint is
    /// certain to fail.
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
    /// Sets [`failures_max`](field@Self::failures_max).
    #[must_use]
    pub fn failures_max(mut self, failures_max: u32) -> Self {
        self.failures_max = failures_max;
        self
    }

    /// Sets [`pause_base`](field@Self::pause_base).
    #[must_use]
    pub fn pause_base(mut self, pause_base: Duration) -> Self {
        self.pause_base = pause_base;
        self
    }

    /// Sets [`pause_max`](field@Self::pause_max).
    #[must_use]
    pub fn pause_max(mut self, pause_max: Duration) -> Self {
        self.pause_max = pause_max;
        self
    }

    /// Sets [`share_max`](field@Self::share_max).
    #[must_use]
    pub fn share_max(mut self, share_max: u32) -> Self {
        self.share_max = share_max;
        self
    }

    /// Sets [`outliers`](field@Self::outliers).
    #[must_use]
    pub fn outliers(mut self, outliers: Option<Outliers>) -> Self {
        self.outliers = outliers;
        self
    }

    /// Returns the duration in milliseconds of the `level`-th ejection in a row (levels start at
    /// 1): the base doubled per level, capped, less up to a quarter by `random`, so that
    /// clients that ejected an endpoint together do not return to it together.
    #[must_use]
    pub(crate) fn pause(&self, level: u32, random: u32) -> u64 {
        backoff_ms(self.pause_base, self.pause_max, level, random)
    }

    /// As [`Self::pause`], but for an outlier: the durations of [`Outliers`] apply if they are
    /// longer.
    pub(super) fn outlier_pause_ms(&self, level: u32, random: u32) -> u64 {
        let usual_ms = self.pause(level, random);
        let Some(outliers) = &self.outliers else {
            return usual_ms;
        };
        backoff_ms(outliers.pause_base, outliers.pause_max, level, random).max(usual_ms)
    }

    /// Reports whether endpoints and targets may lose calls for being worse than others.
    pub(crate) fn compares(&self) -> bool {
        self.outliers.is_some() && self.share_max > 0
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// The first field that cannot be used, and what is accepted.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.failures_max == 0 {
            return Err(("ejection.failures_max", "must be at least 1".into()));
        }
        if self.pause_base.is_zero() || self.pause_max < self.pause_base {
            let reason = "must be more than 0 and at most pause_max";
            return Err(("ejection.pause_base", reason.into()));
        }
        if self.share_max > 100 {
            return Err(("ejection.share_max", "is a percentage: at most 100".into()));
        }

        self.outliers.as_ref().map_or(Ok(()), Outliers::check)
    }

    /// Returns how long, in milliseconds, the trial request after an ejection may take before
    /// another one is allowed.
    #[must_use]
    pub(crate) fn trial(&self) -> u64 {
        millis(self.pause_base).max(1)
    }
}

/// Exponential backoff with jitter; see [`Ejection::pause`].
fn backoff_ms(base: Duration, max: Duration, level: u32, random: u32) -> u64 {
    let factor = 1u64 << level.saturating_sub(1).min(32);
    let full_ms = millis(base).saturating_mul(factor).min(millis(max)).max(1);
    let jitter_ms = u128::from(full_ms / 4) * u128::from(random) / u128::from(u32::MAX);
    full_ms - u64::try_from(jitter_ms).unwrap_or(0)
}

/// Counts the ejected endpoints of one service; passed on from snapshot to snapshot.
#[derive(Debug, Default)]
pub struct EjectionState {
    rule: Ejection,
    clock: Clock,
    /// The number of endpoints with an [`EjectionMark`].
    marked: AtomicU32,
    /// The number of marked endpoints whose ejection is soft.
    soft: AtomicU32,
    /// The number of eligible endpoints, of which `share_max` is a share.
    eligible: AtomicU32,
    /// The key of the next new endpoint, or of the next address of a host name.
    next_key: Arc<AtomicU32>,
    /// The lowest weight of any endpoint.
    pub(super) lowest: Weight,
    /// The number of endpoints on which the registry has a verdict.
    pub(super) suspects: AtomicU32,
    /// The number of calls that were not good.
    pub(super) bad_calls: AtomicU64,
    /// Until when the service counts as overloaded.
    overloaded_until_ms: AtomicU64,
    /// Each call that is repeating a delivered request holds a clone.
    pub(crate) repeats: Arc<()>,
    pub(crate) calls: Arc<CallLog>,
    /// Whether a client takes `calls` for its traffic summaries. None takes those of a fixed catalog.
    pub(crate) is_summarized: AtomicBool,
    pub(crate) route_lengths: RouteLengths,
    /// The name of the service as the mark of reported requests, from the first of them on.
    pub(crate) mark: OnceLock<Option<HeaderValue>>,
    pub(super) ejections: AtomicU64,
    /// Boxed, because every call writes it and every pick reads the fields above.
    recent: Box<RecentCalls>,
}

impl EjectionState {
    /// Builds the state of one service.
    #[must_use]
    pub fn new(rule: Ejection, clock: Clock) -> Self {
        Self {
            rule,
            clock,
            ..Self::default()
        }
    }

    /// Builds the state for the addresses of one endpoint. Their keys are unique in the whole
    /// service, because they share its connection pool.
    pub(crate) fn for_addresses(&self) -> Self {
        // Short pauses suit a service with one endpoint, but that may have several addresses.
        let usual = Ejection::default();
        let rule = Ejection {
            pause_base: self.rule.pause_base.max(usual.pause_base),
            pause_max: self.rule.pause_max.max(usual.pause_max),
            ..self.rule.clone()
        };
        Self {
            next_key: Arc::clone(&self.next_key),
            ..Self::new(rule, self.clock.clone())
        }
    }

    /// Returns how many endpoints and addresses the service has had.
    pub(crate) fn keys_issued(&self) -> u32 {
        self.next_key.load(Relaxed)
    }

    /// Reports whether any endpoint is ejected or on trial.
    #[inline]
    #[must_use]
    pub fn any(&self) -> bool {
        self.marked.load(Relaxed) != 0
    }

    /// Reports whether any endpoint may get less than its share: the only question that a pick asks
    /// on its fast path.
    #[inline]
    pub(crate) fn any_avoided(&self) -> bool {
        self.any()
            || self.suspects.load(Relaxed) != 0
            || self.lowest.is_lowered(self.clock.coarse())
    }

    /// Returns the number of calls that were not good, since the service is known.
    pub(crate) fn bad_calls(&self) -> u64 {
        self.bad_calls.load(Relaxed)
    }

    /// Reports whether calls timed out everywhere lately. Then every slow endpoint is needed: if
    /// those that recover first got all calls, they would be overloaded again, and so on in turns.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.clock.coarse() < self.overloaded_until_ms.load(Relaxed)
    }

    /// Notes a call that an endpoint in use left unanswered. If the calls to all other endpoints
    /// fail too, the service counts as overloaded.
    pub(super) fn note_unanswered(&self, now_ms: u64) {
        if self.eligible.load(Relaxed) > 1 && self.recent.detect_stall(Class::Failed) {
            self.overloaded_until_ms
                .store(now_ms + OVERLOAD_LASTS_MS, Relaxed);
        }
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

    /// Returns the latest calls to all endpoints but those with the `excluded` keys.
    pub(crate) fn latest_calls(&self, excluded: &[u32]) -> LatestCalls {
        self.recent.latest(excluded)
    }

    /// Reports whether an endpoint has had clearly more calls than the other eligible ones.
    pub(super) fn is_popular(&self, key: u32) -> bool {
        let peers = self.eligible.load(Relaxed).saturating_sub(1);
        self.recent.is_popular(key, peers)
    }

    /// Compares an endpoint with the other eligible ones.
    pub(super) fn compare_with_peers(&self, candidate: OutlierCandidate) -> PeerComparison {
        let peers = self.eligible.load(Relaxed).saturating_sub(1);
        let bad_min = self.rule.failures_max.div_ceil(2);
        self.recent.compare(candidate, peers, bad_min)
    }

    /// Reports whether the registry lists any endpoint as healthy.
    pub(super) fn has_eligible(&self) -> bool {
        self.eligible.load(Relaxed) > 0
    }

    /// Sets the number of eligible endpoints.
    pub(crate) fn set_eligible(&self, len: u32) {
        self.eligible.store(len, Relaxed);
    }

    /// Replaces the mark of an endpoint, and updates the counts. False when the limit on soft
    /// ejections is reached, or another thread changed the mark since it was `seen`.
    pub(super) fn replace_mark(
        &self,
        load: &EndpointLoad,
        seen: EjectionMark,
        next: EjectionMark,
    ) -> bool {
        let was_soft = seen.has(EjectionMark::SOFT);
        let is_soft = next.has(EjectionMark::SOFT);

        // Count a soft ejection before it takes effect, so that threads that eject at the same time
        // cannot exceed the limit together.
        let becomes_soft = is_soft && !was_soft;
        if becomes_soft && !self.try_reserve_soft_ejection() {
            return false;
        }
        if !load.try_replace_mark(seen, next) {
            if becomes_soft {
                self.soft.fetch_sub(1, Relaxed);
            }
            return false;
        }

        if was_soft && !is_soft {
            self.soft.fetch_sub(1, Relaxed);
        }
        if next != EjectionMark::NONE {
            self.marked.fetch_add(1, Relaxed);
        }
        if seen != EjectionMark::NONE {
            self.marked.fetch_sub(1, Relaxed);
        }

        // Picks see the end of the ejection on the coarse clock.
        self.clock.keep_until(next.until_ms());
        true
    }

    /// Counts one more soft ejection. False, and not counted, if [`Ejection::share_max`] allows no
    /// more.
    fn try_reserve_soft_ejection(&self) -> bool {
        if self.rule.share_max == 0 {
            return false;
        }

        let eligible = u64::from(self.eligible.load(Relaxed));
        let percent = u64::from(self.rule.share_max.min(100));
        let limit = (eligible * percent / 100).max(1);
        self.soft
            .try_update(Relaxed, Relaxed, |soft| {
                (u64::from(soft) < limit).then_some(soft + 1)
            })
            .is_ok()
    }

    pub(super) fn next_key(&self) -> u32 {
        self.next_key.fetch_add(1, Relaxed)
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
