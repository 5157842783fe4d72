//! How long calls to one endpoint wait for their response, in a form that one slow call does not
//! distort.
//!
//! An endpoint is slow when its last two calls both were, or when a call is still waiting and
//! nothing has come back since. One quick response ends that. Written by the guard of a call, read
//! by the default policy. Threads may overwrite each other's samples, which loses a sample and
//! nothing else. All times are in microseconds.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// The inverse of the weight of a new sample in the mean.
const SAMPLES: u64 = 8;

/// The low bits of the totals hold the sum of the logarithms, the others the number of responses.
const SUM_BITS: u32 = 38;
/// The unit of a logarithm: this many steps double a time.
const STEPS: f32 = 32.0;

/// The recent response times of one endpoint. 0 means unknown.
#[derive(Debug, Default)]
pub(crate) struct ResponseTimes {
    last: AtomicU32,
    before_last: AtomicU32,
    mean: AtomicU32,
    /// The mean distance of a sample from the mean.
    deviation: AtomicU32,
    /// Follows mean plus deviation slowly: it doubles in 45 calls at the earliest.
    usual: AtomicU32,
    called_at: AtomicU64,
    /// The start of the first call since the last response.
    silent_since: AtomicU64,
    /// Of all good responses; it wraps.
    totals: AtomicU64,
}

impl ResponseTimes {
    /// Records the start of a call.
    #[inline]
    pub(crate) fn begin(&self, now: u64) {
        self.called_at.store(now, Relaxed);
        if self.silent_since.load(Relaxed) == 0 {
            self.silent_since.store(now, Relaxed);
        }
    }

    /// Records a successful response.
    #[inline]
    pub(crate) fn answered(&self, took: u32) {
        self.end_silence();
        self.add(took.max(1));
        let logarithm = ((took.max(1) as f32).log2() * STEPS + 0.5) as u64;
        self.totals.fetch_add(1 << SUM_BITS | logarithm, Relaxed);
    }

    /// Returns the geometric mean of the good responses since `seen`, which starts at 0 and is
    /// advanced.
    pub(crate) fn typical_since(&self, seen: &mut u64) -> Option<u32> {
        let totals = self.totals.load(Relaxed);
        let added = totals.wrapping_sub(std::mem::replace(seen, totals));
        let responses = added >> SUM_BITS;
        let sum = added % (1 << SUM_BITS);
        (responses > 0).then(|| (sum as f32 / responses as f32 / STEPS).exp2() as u32)
    }

    /// Records that a response began.
    #[inline]
    pub(crate) fn end_silence(&self) {
        self.silent_since.store(0, Relaxed);
    }

    /// Records that the call which began at `begun` no longer waits.
    #[inline]
    pub(crate) fn stop_waiting(&self, begun: u64) {
        if self.silent_since.load(Relaxed) == begun {
            self.end_silence();
        }
    }

    /// Records a call without a good response. A response would have taken at least `took`, so this
    /// can only make the endpoint look slower.
    pub(crate) fn failed(&self, took: u32) {
        let mean = self.mean.load(Relaxed);
        if took > mean {
            let floor = self.floor();
            self.push(took.max(floor));
            // Without a good response the mean stays unknown: the endpoint is no baseline for
            // others.
            if mean != 0 {
                self.mean.store(moving_mean(mean, took), Relaxed);
            }
        }
    }

    /// Returns a lower bound of the response time: the shorter of the last two, or the current
    /// silence.
    #[inline]
    pub(crate) fn at_least(&self, now: u64) -> u32 {
        self.floor().max(self.silence(now))
    }

    /// Returns an upper estimate of the response time, which grows with its variance; 0 before the
    /// first good response.
    #[inline]
    pub(crate) fn expected(&self, now: u64) -> u32 {
        match self.mean.load(Relaxed) {
            0 => 0,
            mean => mean
                .saturating_add(self.deviation.load(Relaxed))
                .max(self.at_least(now)),
        }
    }

    /// Returns the response time that the endpoint has when it is well; 0 before the first good
    /// response.
    #[inline]
    pub(crate) fn usual(&self) -> u32 {
        self.usual.load(Relaxed)
    }

    /// Returns the moving average; none before the first good response.
    pub(crate) fn mean(&self) -> Option<u32> {
        Some(self.mean.load(Relaxed)).filter(|mean| *mean != 0)
    }

    /// Returns the time since the last call began.
    pub(crate) fn idle(&self, now: u64) -> u64 {
        now.saturating_sub(self.called_at.load(Relaxed))
    }

    fn floor(&self) -> u32 {
        self.last.load(Relaxed).min(self.before_last.load(Relaxed))
    }

    fn silence(&self, now: u64) -> u32 {
        match self.silent_since.load(Relaxed) {
            0 => 0,
            since => u32::try_from(now.saturating_sub(since)).unwrap_or(u32::MAX),
        }
    }

    fn add(&self, took: u32) {
        let is_second = self.before_last.load(Relaxed) == 0;
        self.push(took);
        let before = self.mean.load(Relaxed);
        let (mean, deviation) = match before {
            0 => (took, 0),
            // The first call also opened a connection, so a long one says little.
            first if is_second => (
                first.min(took.saturating_mul(2)).midpoint(took),
                first.abs_diff(took).min(took),
            ),
            _ => (
                moving_mean(before, took),
                moving_mean(self.deviation.load(Relaxed).max(1), before.abs_diff(took)),
            ),
        };
        self.mean.store(mean, Relaxed);
        self.deviation.store(deviation, Relaxed);
        let usual = self.usual();
        let now = mean.saturating_add(deviation);
        let moved = (usual - usual / 64).saturating_add(now.min(usual.saturating_mul(2)) / 64);
        self.usual
            .store(if is_second || usual < 64 { mean } else { moved }, Relaxed);
    }

    fn push(&self, took: u32) {
        self.before_last.store(self.last.load(Relaxed), Relaxed);
        self.last.store(took, Relaxed);
    }
}

/// Moves a mean towards a sample; a mean of 0 is unknown.
pub(super) fn moving_mean(mean: u32, sample: u32) -> u32 {
    match mean {
        0 => sample,
        _ => ((u64::from(mean) * (SAMPLES - 1) + u64::from(sample)) / SAMPLES) as u32,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn after(samples: &[u32]) -> ResponseTimes {
        let times = ResponseTimes::default();
        samples.iter().for_each(|took| times.answered(*took));
        times
    }

    #[test]
    fn the_typical_time_covers_only_the_responses_since_it_was_read() {
        let times = ResponseTimes::default();
        let mut seen = 0;
        [1024, 16_384]
            .into_iter()
            .for_each(|took| times.answered(took));
        assert_eq!(
            (
                times.typical_since(&mut seen),
                times.typical_since(&mut seen)
            ),
            (Some(4096), None)
        );
        times.answered(512);
        assert_eq!(times.typical_since(&mut seen), Some(512));
    }

    #[test]
    fn two_slow_calls_count_and_one_does_not() {
        assert_eq!(after(&[900]).at_least(1), 0);
        assert_eq!(after(&[10, 10, 900]).at_least(1), 10);
        assert_eq!(after(&[10, 800, 900]).at_least(1), 800);
        assert_eq!(after(&[800, 900, 10]).at_least(1), 10);
        assert_eq!(
            after(&[900, 10]).expected(1),
            25,
            "the first call hardly counts"
        );
    }

    #[test]
    fn silence_lasts_from_the_first_waiting_call_to_any_response() {
        let times = after(&[10, 10]);
        times.begin(1_000);
        times.begin(1_500);
        assert_eq!((times.at_least(2_000), times.idle(2_000)), (1_000, 500));
        times.stop_waiting(1_500);
        assert_eq!(
            times.at_least(2_000),
            1_000,
            "the first call is still waiting"
        );
        times.answered(10);
        assert_eq!(times.at_least(2_000), 10);
    }

    proptest! {
        #[test]
        fn a_failure_never_makes_an_endpoint_look_faster(
            samples in proptest::collection::vec(1u32..100_000, 0..6), took in 0u32..200_000,
        ) {
            let times = after(&samples);
            let before = (times.at_least(1), times.expected(1));
            times.failed(took);
            prop_assert!(times.at_least(1) >= before.0 && times.expected(1) >= before.1);
        }
    }
}
