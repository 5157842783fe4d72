//! Calls by their duration, from which percentiles are read.

use crate::api::traffic::latencies::{BUCKETS, beginning_us, bucket};
use crate::api::traffic::{BOUNDS_US, Durations, RouteCalls};

/// The buckets that have calls, in the order of their numbers. The numbers from [`BUCKETS`] on are
/// the wide buckets of reporters that send only `Durations`.
#[derive(Debug, Clone, Default)]
pub struct Histogram(Vec<(u8, f32)>);

impl Histogram {
    /// Calls of which only the typical time is known.
    #[must_use]
    pub fn of_typical(calls: f64, typical_us: Option<u32>) -> Self {
        let only = typical_us.filter(|_| calls > 0.0);
        Self(Vec::from_iter(only.map(|us| (bucket(us), calls as f32))))
    }

    /// The responses of a row whose status is below 400.
    #[must_use]
    pub fn of_successes(row: &RouteCalls) -> Self {
        let mut times = Self::default();
        times.add_buckets(&row.latencies);
        for &(bucket, calls) in &row.bad_latencies {
            times.count(bucket, -(calls as f32));
        }
        times.0.retain(|(_, calls)| *calls > 0.0);

        // The buckets of a summary are optional, and may contradict its counts.
        if times.0.is_empty() || times.calls() > row.good() as f64 {
            return Self::of_typical(row.good() as f64, row.typical_us);
        }
        times
    }

    /// Adds the narrow buckets of a row if it has any, and otherwise the wide ones.
    pub fn add_row(&mut self, narrow: &[(u8, u32)], wide: &Durations) {
        self.add_buckets(narrow);
        if narrow.is_empty() {
            for (bucket, calls) in (BUCKETS as u8..).zip(wide).filter(|(_, calls)| **calls > 0) {
                self.count(bucket, *calls as f32);
            }
        }
    }

    /// Adds narrow buckets, as a summary has them.
    pub fn add_buckets(&mut self, buckets: &[(u8, u32)]) {
        for &(bucket, calls) in buckets {
            self.count(bucket, calls as f32);
        }
    }

    /// Adds other calls.
    pub fn add(&mut self, other: &Histogram) {
        for &(bucket, calls) in &other.0 {
            self.count(bucket, calls);
        }
    }

    /// Lets the calls fade. A bucket goes when nearly nothing is left of it.
    pub(super) fn scale(&mut self, factor: f64) {
        self.0.retain_mut(|(_, calls)| {
            *calls *= factor as f32;
            *calls > 0.01
        });
    }

    /// Joins each four narrow buckets in their middle, which keeps a summary short.
    pub(super) fn coarse_buckets(&self) -> Vec<(u8, u32)> {
        let groups = self.0.chunk_by(|one, next| one.0 / 4 == next.0 / 4);
        let joined = groups.map(|group| {
            let calls: f32 = group.iter().map(|(_, calls)| calls).sum();
            (group[0].0 / 4 * 4 + 2, calls.round() as u32)
        });
        joined.filter(|(_, calls)| *calls > 0).collect()
    }

    fn count(&mut self, bucket: u8, calls: f32) {
        match self.0.binary_search_by_key(&bucket, |(known, _)| *known) {
            Ok(at) => self.0[at].1 += calls,
            Err(at) => self.0.insert(at, (bucket, calls)),
        }
    }

    /// Each bucket's beginning and end in milliseconds, and its calls.
    fn buckets(&self) -> impl Iterator<Item = ((f64, f64), f64)> {
        let filled = self.0.iter().filter(|(_, calls)| *calls > 0.0);
        filled.map(|&(bucket, calls)| (bounds_ms(bucket), f64::from(calls)))
    }

    /// The number of calls.
    #[must_use]
    pub fn calls(&self) -> f64 {
        self.0.iter().map(|(_, calls)| f64::from(*calls)).sum()
    }

    /// The calls that took longer than some milliseconds, interpolated within their bucket.
    #[must_use]
    pub fn above(&self, ms: f64) -> f64 {
        let parts = self.buckets().map(|((lower, upper), calls)| {
            if lower >= ms {
                calls
            } else if upper > ms {
                calls * (upper - ms) / (upper - lower)
            } else {
                0.0
            }
        });
        parts.sum()
    }

    /// In milliseconds, interpolated within its bucket.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<f64> {
        let mut buckets: Vec<_> = self.buckets().collect();
        buckets.sort_by(|((_, one), _), ((_, other), _)| one.total_cmp(other));

        let mut rank = share * self.calls();
        for ((lower, upper), calls) in buckets {
            if rank <= calls {
                return Some(lower + (upper - lower) * rank / calls);
            }
            rank -= calls;
        }
        None
    }

    /// The geometric mean in milliseconds, which a few slow calls do not distort.
    #[must_use]
    pub fn typical_ms(&self) -> Option<f64> {
        let logarithms = self
            .buckets()
            .map(|((lower, upper), calls)| calls * lower.midpoint(upper).ln());
        (self.calls() > 0.0).then(|| (logarithms.sum::<f64>() / self.calls()).exp())
    }

    /// An upper estimate of the time of all calls together.
    #[must_use]
    pub fn total_ms(&self) -> f64 {
        self.buckets()
            .map(|((_, upper), calls)| upper * calls)
            .sum()
    }

    /// The memory that it has allocated, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.0.capacity() * size_of::<(u8, f32)>()
    }
}

fn bounds_ms(bucket: u8) -> (f64, f64) {
    let (lower_us, upper_us) = match usize::from(bucket).checked_sub(BUCKETS) {
        None => (beginning_us(bucket), beginning_us(bucket + 1)),
        Some(wide) => {
            let lower = wide.checked_sub(1).map_or(0, |below| BOUNDS_US[below]);
            (
                lower as f32,
                BOUNDS_US.get(wide).copied().unwrap_or(lower) as f32,
            )
        }
    };
    (f64::from(lower_us) / 1000.0, f64::from(upper_us) / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_within_a_tenth() {
        for slow_ms in [3, 47, 250, 1_210, 29_000, 200_000] {
            let mut histogram = Histogram::default();
            histogram.add_row(
                &[(bucket(900), 500), (bucket(1000 * slow_ms), 500)],
                &[0; 16],
            );
            let ratio = histogram.quantile(0.99).unwrap() / f64::from(slow_ms);
            assert!((0.9..1.1).contains(&ratio), "{slow_ms}: {ratio}");
        }
    }
}
