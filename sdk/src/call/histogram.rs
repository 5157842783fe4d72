//! A histogram of recent latencies, without a lock: two windows that take turns.
//!
//! The older window is cleared when the newer one is full of samples or too old. Pure: time is an
//! argument. Used by `hedge`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use callboard_proto::histogram::{BUCKETS, bucket, quantile_us};

/// After this many samples the windows change places.
const SAMPLES: u32 = 4096;
/// They also change places after this time.
const PERIOD_US: u64 = 10_000_000;

#[derive(Debug)]
struct Window {
    counts: [AtomicU32; BUCKETS],
    total: AtomicU32,
}

impl Window {
    fn new() -> Self {
        Self {
            counts: [const { AtomicU32::new(0) }; BUCKETS],
            total: AtomicU32::new(0),
        }
    }

    fn clear(&self) {
        for count in &self.counts {
            count.store(0, Relaxed);
        }
        self.total.store(0, Relaxed);
    }
}

/// Counts samples in microseconds. A sample that is recorded while the windows change places may be
/// lost.
#[derive(Debug)]
pub(crate) struct Histogram {
    windows: [Window; 2],
    /// How often the windows have changed places.
    turn: AtomicU64,
    /// When the current window began; 0 before the first sample.
    began_us: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            windows: [Window::new(), Window::new()],
            turn: AtomicU64::new(0),
            began_us: AtomicU64::new(0),
        }
    }
}

impl Histogram {
    /// Records a sample. `now_us` may come from any clock.
    pub(crate) fn record(&self, micros: u64, now_us: u64) {
        let turn = self.turn.load(Relaxed);
        let window = self.window(turn);
        window.counts[bucket(micros)].fetch_add(1, Relaxed);
        let total = window.total.fetch_add(1, Relaxed) + 1;

        let began_us = self.began_us.load(Relaxed);
        if total < SAMPLES && now_us.saturating_sub(began_us) < PERIOD_US {
            return;
        }

        // Of several threads that find the window complete, only one begins the next. The very
        // first time only sets the beginning of the first window.
        let exchange = self
            .began_us
            .compare_exchange(began_us, now_us.max(1), Relaxed, Relaxed);
        if exchange.is_ok() && began_us != 0 {
            self.window(turn + 1).clear();
            self.turn.store(turn + 1, Relaxed);
        }
    }

    fn window(&self, turn: u64) -> &Window {
        &self.windows[(turn % 2) as usize]
    }

    /// Returns the number of samples in both windows.
    #[must_use]
    pub(crate) fn len(&self) -> u64 {
        self.windows
            .iter()
            .map(|window| u64::from(window.total.load(Relaxed)))
            .sum()
    }

    /// Returns the upper end of the bucket that contains this quantile, in microseconds; none
    /// without samples.
    #[must_use]
    pub(crate) fn quantile(&self, share: f64) -> Option<u64> {
        // This is also none if another thread clears a window meanwhile.
        quantile_us(share, self.len(), |bucket| {
            let counts = self.windows.iter().map(|window| &window.counts[bucket]);
            counts.map(|count| u64::from(count.load(Relaxed))).sum()
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn percentiles_of_a_known_set() {
        let histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.95), None);
        for micros in 1..=1000 {
            histogram.record(micros, 1);
        }
        let half = histogram.quantile(0.5).unwrap();
        let most = histogram.quantile(0.95).unwrap();
        assert!(
            (500..=563).contains(&half) && (950..=1070).contains(&most),
            "{half} {most}"
        );
    }

    #[test]
    fn old_samples_are_dropped() {
        let histogram = Histogram::default();
        for now in 0..100 {
            histogram.record(1_000_000, now);
        }
        for period in 1..=3 {
            for _ in 0..100 {
                histogram.record(1_000, period * (PERIOD_US + 1));
            }
        }
        assert!(
            histogram.quantile(1.0).unwrap() < 1_200,
            "{:?}",
            histogram.quantile(1.0)
        );
        for _ in 0..3 * SAMPLES {
            histogram.record(50, 3 * PERIOD_US + 4);
        }
        assert!(
            histogram.len() <= 2 * u64::from(SAMPLES),
            "many samples in a short time are dropped as well"
        );
        assert!(histogram.quantile(1.0).unwrap() < 60);
    }

    proptest! {
        #[test]
        fn a_quantile_has_its_share_of_samples_below_it(samples in proptest::collection::vec(1u64..10_000_000, 1..300), share in 0.0f64..1.0) {
            let histogram = Histogram::default();
            for micros in &samples {
                histogram.record(*micros, 1);
            }
            let value = histogram.quantile(share).unwrap();
            let below = samples.iter().filter(|micros| **micros <= value).count();
            prop_assert!(below as f64 >= (samples.len() as f64 * share).floor());
        }
    }
}
