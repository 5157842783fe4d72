//! Hedging: when a request is sent to a second endpoint because the first takes long.
//!
//! Only for idempotent calls, charged to the retry budget, and at most two attempts at a time ("The
//! Tail at Scale", Dean and Barroso, 2013). The wait is a percentile of recent latencies between
//! two bounds. Pure. Used by `retry_loop`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::histogram::Histogram;

/// The minimum number of samples for a meaningful percentile.
const SAMPLES_MIN: u64 = 100;
/// The percentile is recomputed after this many samples.
const REFRESH: u64 = 64;

/// When to hedge.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct HedgeSettings {
    /// The share of responses that arrive in time: 0.95 hedges about 5 % of the calls.
    pub percentile: f64,
    /// The shortest wait.
    pub floor: Duration,
    /// The longest wait.
    pub cap: Duration,
}

impl Default for HedgeSettings {
    fn default() -> Self {
        Self {
            percentile: 0.95,
            floor: Duration::from_millis(2),
            cap: Duration::from_secs(1),
        }
    }
}

/// Recent latencies, and the wait that follows from them.
#[derive(Debug)]
pub(super) struct Hedges {
    settings: HedgeSettings,
    histogram: Histogram,
    seen: AtomicU64,
    // In microseconds; 0 while there are too few samples.
    wait: AtomicU64,
}

impl Hedges {
    pub(super) fn new(settings: HedgeSettings) -> Self {
        Self {
            settings,
            histogram: Histogram::default(),
            seen: AtomicU64::new(0),
            wait: AtomicU64::new(0),
        }
    }

    /// Records a latency; `now` in microseconds of any clock.
    pub(super) fn record(&self, took: Duration, now: u64) {
        self.histogram
            .record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), now);
        let seen = self.seen.fetch_add(1, Relaxed) + 1;
        if seen >= SAMPLES_MIN && (seen.is_multiple_of(REFRESH) || seen == SAMPLES_MIN) {
            self.wait.store(
                self.histogram
                    .quantile(self.settings.percentile)
                    .unwrap_or(0),
                Relaxed,
            );
        }
    }

    /// Returns how long to wait before hedging; none while there are too few samples.
    pub(super) fn wait(&self) -> Option<Duration> {
        let micros = self.wait.load(Relaxed);
        let HedgeSettings { floor, cap, .. } = self.settings;
        (micros != 0).then(|| Duration::from_micros(micros).max(floor).min(cap))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_the_percentile_between_its_bounds() {
        let hedges = Hedges::new(HedgeSettings::default());
        for sample in 0..99 {
            hedges.record(Duration::from_millis(sample), 1);
        }
        assert_eq!(hedges.wait(), None, "too few samples");
        hedges.record(Duration::from_millis(99), 1);
        let wait = hedges.wait().unwrap().as_millis();
        assert!((94..=107).contains(&wait), "{wait} ms");
        let fast = Hedges::new(HedgeSettings::default());
        let slow = Hedges::new(HedgeSettings::default());
        for _ in 0..200 {
            fast.record(Duration::from_micros(80), 1);
            slow.record(Duration::from_secs(7), 1);
        }
        assert_eq!(
            (fast.wait(), slow.wait()),
            (Some(Duration::from_millis(2)), Some(Duration::from_secs(1)))
        );
    }
}
