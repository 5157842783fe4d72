//! Counts durations by their magnitude, so that quantiles need little memory.
//!
//! Buckets work like floating-point numbers: the highest set bit of a sample selects a power of
//! two, and the three bits below it select one of eight steps. So a quantile is at most an eighth
//! too high. These buckets never leave a process; `api::traffic::latencies` has those that reports
//! use.

use std::time::Duration;

/// The bits of a sample that select its step within a power of two.
const STEP_BITS: u64 = 3;
/// Buckets per power of two.
const STEPS: u64 = 1 << STEP_BITS;
/// Up to 2^36 µs, about 19 hours. Longer durations count in the last bucket.
pub const BUCKETS: usize = 34 * STEPS as usize;

/// The counts of the buckets, up to the last that has a sample.
#[derive(Debug, Clone, Default)]
pub struct Histogram(Vec<u32>);

impl Histogram {
    /// Returns an empty histogram that never allocates again.
    #[must_use]
    pub fn preallocated() -> Self {
        Self(Vec::with_capacity(BUCKETS))
    }

    /// Counts a sample.
    pub fn record(&mut self, took: Duration) {
        let bucket = bucket(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        if self.0.len() <= bucket {
            self.0.resize(bucket + 1, 0);
        }
        self.0[bucket] = self.0[bucket].saturating_add(1);
    }

    /// Forgets all samples, and keeps its memory.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the number of samples in a bucket.
    #[must_use]
    pub fn count(&self, bucket: usize) -> u64 {
        self.0.get(bucket).copied().map_or(0, u64::from)
    }

    /// As [`quantile_us`], for these samples.
    #[must_use]
    pub fn quantile_us(&self, share: f64) -> Option<u64> {
        let total = self.0.iter().copied().map(u64::from).sum();
        quantile_us(share, total, |bucket| self.count(bucket))
    }
}

/// Returns the upper end of the bucket that contains a quantile of `total` samples; none if the
/// buckets have too few. `count` returns the samples of a bucket, so they may be in several places.
pub fn quantile_us(share: f64, total: u64, count: impl Fn(usize) -> u64) -> Option<u64> {
    let rank = ((total as f64 * share.clamp(0.0, 1.0)).ceil() as u64).max(1);

    let mut samples_so_far = 0;
    for bucket in 0..BUCKETS {
        samples_so_far += count(bucket);
        if samples_so_far >= rank {
            return Some(upper(bucket));
        }
    }
    None
}

/// Returns the bucket of a sample. The buckets are in rows of eight: the first row has the values 0
/// to 7, and each further row one power of two.
#[inline]
#[must_use]
pub fn bucket(micros: u64) -> usize {
    if micros < STEPS {
        return micros as usize;
    }

    // The width of a bucket in this row is 2^shift.
    let shift = u64::from(micros.ilog2()) - STEP_BITS;
    let row = shift + 1;
    let step = (micros >> shift) - STEPS;
    ((row * STEPS + step) as usize).min(BUCKETS - 1)
}

/// Returns the largest value of a bucket.
fn upper(bucket_index: usize) -> u64 {
    let row = bucket_index as u64 / STEPS;
    let step = bucket_index as u64 % STEPS;
    if row == 0 {
        return step;
    }

    let shift = row - 1;
    let start_of_next_bucket = (STEPS + step + 1) << shift;
    start_of_next_bucket - 1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_bucket_is_an_eighth_wide(micros in 0u64..(1 << 35)) {
            let end = upper(bucket(micros));
            prop_assert!(end >= micros && end - micros <= micros / 8, "{} {}", micros, end);
            prop_assert!(bucket(end) == bucket(micros) && bucket(end + 1) == bucket(micros) + 1);
        }

        #[test]
        fn a_quantile_is_at_most_an_eighth_too_high(mut samples in proptest::collection::vec(0u64..1 << 30, 1..300), share in 0.01f64..1.0) {
            let mut histogram = Histogram::default();
            prop_assert_eq!(histogram.quantile_us(share), None);
            for micros in &samples {
                histogram.record(Duration::from_micros(*micros));
            }

            samples.sort_unstable();
            let exact = samples[(samples.len() as f64 * share).ceil() as usize - 1];
            let found = histogram.quantile_us(share).unwrap();
            prop_assert!((exact..=exact + exact / 8).contains(&found), "{} for {}", found, exact);
        }
    }
}
