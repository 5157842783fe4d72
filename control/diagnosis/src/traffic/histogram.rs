//! Calls by their duration, from which percentiles are read.

use callboard_proto::api::traffic::latencies::{BUCKETS, beginning_us};
use callboard_proto::api::traffic::{BOUNDS_US, Durations};

/// The buckets that have calls, in the order of their numbers. The numbers from [`BUCKETS`] on are
/// the wide buckets of reporters that send only `Durations`.
#[derive(Debug, Clone, Default)]
pub(super) struct Histogram(Vec<(u8, f32)>);

impl Histogram {
    /// Adds the narrow buckets of a row if it has any, and otherwise the wide ones.
    pub(super) fn add_row(&mut self, narrow: &[(u8, u32)], wide: &Durations) {
        for &(bucket, calls) in narrow {
            self.count(bucket, calls as f32);
        }
        if narrow.is_empty() {
            for (bucket, calls) in (BUCKETS as u8..).zip(wide).filter(|(_, calls)| **calls > 0) {
                self.count(bucket, *calls as f32);
            }
        }
    }

    pub(super) fn add(&mut self, other: &Histogram) {
        for &(bucket, calls) in &other.0 {
            self.count(bucket, calls);
        }
    }

    fn count(&mut self, bucket: u8, calls: f32) {
        match self.0.binary_search_by_key(&bucket, |(known, _)| *known) {
            Ok(at) => self.0[at].1 += calls,
            Err(at) => self.0.insert(at, (bucket, calls)),
        }
    }

    /// In milliseconds, interpolated within its bucket.
    pub(super) fn quantile(&self, share: f64) -> Option<f64> {
        let filled = self.0.iter().filter(|(_, calls)| *calls > 0.0);
        let mut buckets: Vec<_> = filled
            .map(|&(bucket, calls)| (bounds_ms(bucket), f64::from(calls)))
            .collect();
        buckets.sort_by(|((_, one), _), ((_, other), _)| one.total_cmp(other));

        let mut rank = share * buckets.iter().map(|(_, calls)| calls).sum::<f64>();
        for ((lower, upper), calls) in buckets {
            if rank <= calls {
                return Some(lower + (upper - lower) * rank / calls);
            }
            rank -= calls;
        }
        None
    }

    /// An upper estimate of the time of all calls together.
    pub(super) fn total_ms(&self) -> f64 {
        self.0
            .iter()
            .map(|&(bucket, calls)| bounds_ms(bucket).1 * f64::from(calls))
            .sum()
    }

    pub(super) fn size(&self) -> usize {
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
    use callboard_proto::api::traffic::latencies::bucket;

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
