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
const SAMPLES_PER_REFRESH: u64 = 64;

/// When to hedge.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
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

impl HedgeSettings {
    /// Sets [`percentile`](field@Self::percentile).
    #[must_use]
    pub fn percentile(mut self, percentile: f64) -> Self {
        self.percentile = percentile;
        self
    }

    /// Sets [`floor`](field@Self::floor).
    #[must_use]
    pub fn floor(mut self, floor: Duration) -> Self {
        self.floor = floor;
        self
    }

    /// Sets [`cap`](field@Self::cap).
    #[must_use]
    pub fn cap(mut self, cap: Duration) -> Self {
        self.cap = cap;
        self
    }
}

/// Recent latencies, and the wait that follows from them.
#[derive(Debug)]
pub(super) struct Hedges {
    settings: HedgeSettings,
    histogram: Histogram,
    samples: AtomicU64,
    /// The percentile as last computed; 0 while there are too few samples.
    percentile_us: AtomicU64,
}

impl Hedges {
    pub(super) fn new(settings: HedgeSettings) -> Self {
        Self {
            settings,
            histogram: Histogram::default(),
            samples: AtomicU64::new(0),
            percentile_us: AtomicU64::new(0),
        }
    }

    /// Records a latency. `now_us` may come from any clock.
    pub(super) fn record(&self, latency: Duration, now_us: u64) {
        let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.histogram.record(latency_us, now_us);

        // The percentile takes a walk over all buckets, which is too much for every call.
        let samples = self.samples.fetch_add(1, Relaxed) + 1;
        let is_due = samples == SAMPLES_MIN || samples.is_multiple_of(SAMPLES_PER_REFRESH);
        if samples >= SAMPLES_MIN && is_due {
            let percentile_us = self.histogram.quantile(self.settings.percentile);
            self.percentile_us
                .store(percentile_us.unwrap_or(0), Relaxed);
        }
    }

    /// Returns how long to wait before hedging; none while there are too few samples.
    pub(super) fn wait(&self) -> Option<Duration> {
        let micros = self.percentile_us.load(Relaxed);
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
