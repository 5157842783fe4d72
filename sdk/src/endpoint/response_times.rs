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
/// The inverse of the weight of a new value in the usual time.
const USUAL_SAMPLES: u32 = 64;

/// The low bits of the totals hold the sum of the logarithms, the others the number of responses.
const SUM_BITS: u32 = 38;
/// Counts one response in the totals.
const ONE_RESPONSE: u64 = 1 << SUM_BITS;
/// The unit of a logarithm: this many steps double a time.
const STEPS_PER_DOUBLING: f32 = 32.0;

/// A call that takes this many times the usual time may have met a stall.
const STALL_FACTOR: u32 = 6;
/// A silence outlasts a lost call by as long as that had waited, but at most by this.
const SILENCE_AFTER_LOSS_MAX_US: u64 = 2_000_000;

/// The recent response times of one endpoint. 0 means unknown.
#[derive(Debug, Default)]
pub(crate) struct ResponseTimes {
    last_us: AtomicU32,
    before_last_us: AtomicU32,
    mean_us: AtomicU32,
    /// The mean distance of a sample from the mean.
    deviation_us: AtomicU32,
    /// Follows mean plus deviation slowly: it doubles in 45 calls at the earliest.
    usual_us: AtomicU32,
    called_at_us: AtomicU64,
    /// The start of the first call since the last response.
    silent_since_us: AtomicU64,
    /// If that call was lost, when the silence is presumed to be over.
    silent_until_us: AtomicU64,
    /// When a call last ended after a silence of [`STALL_FACTOR`] times the usual time.
    stall_ended_us: AtomicU64,
    /// The number of good responses and the sum of the logarithms of their times, from which a
    /// geometric mean follows. They share a word so that one addition updates both. It wraps.
    totals: AtomicU64,
}

impl ResponseTimes {
    /// Records the start of a call.
    #[inline]
    pub(crate) fn begin(&self, now_us: u64) {
        self.called_at_us.store(now_us, Relaxed);
        if self.silent_since(now_us).is_none() {
            self.silent_until_us.store(0, Relaxed);
            self.silent_since_us.store(now_us, Relaxed);
        }
    }

    /// Records a successful response.
    #[inline]
    pub(crate) fn answered(&self, took_us: u32, now_us: u64) {
        // 0 would mean unknown.
        let took_us = took_us.max(1);
        if !self.repeats_stall(took_us, now_us) {
            self.add_sample(took_us);
        }
        self.end_silence();
        self.add_to_totals(took_us);
    }

    /// Records a successful response only for [`Self::typical_since`].
    #[inline]
    pub(crate) fn add_to_totals(&self, took_us: u32) {
        let logarithm = ((took_us as f32).log2() * STEPS_PER_DOUBLING + 0.5) as u64;
        self.totals.fetch_add(ONE_RESPONSE | logarithm, Relaxed);
    }

    /// Returns the geometric mean of the good responses since the last call with the same `cursor`;
    /// `None` if there were none. A new cursor is 0.
    pub(crate) fn typical_since(&self, cursor: &mut u64) -> Option<u32> {
        let totals = self.totals.load(Relaxed);
        let added = totals.wrapping_sub(*cursor);
        *cursor = totals;

        let responses = added / ONE_RESPONSE;
        if responses == 0 {
            return None;
        }
        let sum_of_logarithms = added % ONE_RESPONSE;
        let mean_logarithm = sum_of_logarithms as f32 / responses as f32 / STEPS_PER_DOUBLING;
        Some(mean_logarithm.exp2() as u32)
    }

    /// Records that a response began.
    #[inline]
    pub(crate) fn end_silence(&self) {
        self.silent_since_us.store(0, Relaxed);
    }

    /// Records that the call which began at `begun_us` has stopped waiting.
    #[inline]
    pub(crate) fn stop_waiting(&self, begun_us: u64) {
        if self.silent_since_us.load(Relaxed) == begun_us {
            self.end_silence();
        }
    }

    /// Records that the call which began at `begun_us` was given up. If nothing has come back
    /// meanwhile, the endpoint most likely stands still for some time yet.
    pub(crate) fn lost(&self, begun_us: u64, now_us: u64) {
        if self.silent_since_us.load(Relaxed) == begun_us {
            let lasts_us = now_us
                .saturating_sub(begun_us)
                .min(SILENCE_AFTER_LOSS_MAX_US);
            self.silent_until_us.store(now_us + lasts_us, Relaxed);
        }
    }

    /// Records a call without a good response. A response would have taken at least `took_us`, so
    /// this can only make the endpoint look slower.
    pub(crate) fn failed(&self, took_us: u32, now_us: u64) {
        let mean_us = self.mean_us.load(Relaxed);
        if took_us <= mean_us || self.repeats_stall(took_us, now_us) {
            return;
        }

        self.push(took_us.max(self.shorter_of_last_two()));

        // Without a good response the mean stays unknown: the endpoint is no baseline for others.
        if mean_us != 0 {
            self.mean_us.store(moving_mean(mean_us, took_us), Relaxed);
        }
    }

    /// Returns a lower bound of the response time: the shorter of the last two, or the current
    /// silence.
    #[inline]
    pub(crate) fn at_least(&self, now_us: u64) -> u32 {
        self.shorter_of_last_two().max(self.silence(now_us))
    }

    /// Returns an upper estimate of the response time, which grows with its variance; 0 before the
    /// first good response.
    #[inline]
    pub(crate) fn expected(&self, now_us: u64) -> u32 {
        match self.mean_us.load(Relaxed) {
            0 => 0,
            mean_us => mean_us
                .saturating_add(self.deviation_us.load(Relaxed))
                .max(self.at_least(now_us)),
        }
    }

    /// Returns the response time that the endpoint has when it is well; 0 before the first good
    /// response.
    #[inline]
    pub(crate) fn usual(&self) -> u32 {
        self.usual_us.load(Relaxed)
    }

    /// Returns the moving average; none before the first good response.
    pub(crate) fn mean(&self) -> Option<u32> {
        let mean_us = self.mean_us.load(Relaxed);
        (mean_us != 0).then_some(mean_us)
    }

    /// Returns the time since the last call began.
    pub(crate) fn idle(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.called_at_us.load(Relaxed))
    }

    /// Reports whether a very slow call has waited together with one that is already recorded. One
    /// stall holds up all calls in flight, and must not make the endpoint look slow after its end.
    #[inline]
    fn repeats_stall(&self, took_us: u32, now_us: u64) -> bool {
        let usual_us = self.usual();
        if usual_us == 0 || took_us / STALL_FACTOR < usual_us {
            return false;
        }

        let begun_us = now_us.saturating_sub(took_us.into());
        let is_repeat = begun_us < self.stall_ended_us.load(Relaxed);

        // Without a silence there was no stall. Times that merely differ widely must all count, or
        // the quick ones would keep the usual time low.
        if !is_repeat && self.silence(now_us) / STALL_FACTOR >= usual_us {
            self.stall_ended_us.store(now_us, Relaxed);
        }
        is_repeat
    }

    fn shorter_of_last_two(&self) -> u32 {
        let last_us = self.last_us.load(Relaxed);
        last_us.min(self.before_last_us.load(Relaxed))
    }

    /// Returns how long a call has been waiting without any response from the endpoint.
    pub(crate) fn silence(&self, now_us: u64) -> u32 {
        self.silent_since(now_us).map_or(0, |since_us| {
            u32::try_from(now_us.saturating_sub(since_us)).unwrap_or(u32::MAX)
        })
    }

    #[inline]
    fn silent_since(&self, now_us: u64) -> Option<u64> {
        let since_us = self.silent_since_us.load(Relaxed);
        let is_over = (1..=now_us).contains(&self.silent_until_us.load(Relaxed));
        (since_us != 0 && !is_over).then_some(since_us)
    }

    /// Updates the latency estimates by which the default policy compares endpoints, with the time
    /// of one good response. In each, 0 means unknown.
    ///
    /// - The *mean* and its *deviation* show how fast the endpoint is now. They move by 1/8 of the
    ///   difference, as TCP's smoothed round-trip time does.
    /// - The *usual* time shows how fast it is when it is well. It follows their sum by only 1/64,
    ///   so it stays low for a while after the endpoint has turned slow.
    fn add_sample(&self, took_us: u32) {
        let is_among_first_two = self.before_last_us.load(Relaxed) == 0;
        self.push(took_us);

        let old_mean_us = self.mean_us.load(Relaxed);
        let distance_us = old_mean_us.abs_diff(took_us);
        let (mean_us, deviation_us) = if old_mean_us == 0 {
            (took_us, 0)
        } else if is_among_first_two {
            // This is the second call. The first also opened a connection, so cap its time at twice
            // this one: 900 µs and then 10 µs give a mean of 15 and a deviation of 10.
            let first_us = old_mean_us.min(took_us.saturating_mul(2));
            (first_us.midpoint(took_us), distance_us.min(took_us))
        } else {
            // At least 1, because `moving_mean` treats 0 as unknown.
            let old_deviation_us = self.deviation_us.load(Relaxed).max(1);
            (
                moving_mean(old_mean_us, took_us),
                moving_mean(old_deviation_us, distance_us),
            )
        };
        self.mean_us.store(mean_us, Relaxed);
        self.deviation_us.store(deviation_us, Relaxed);

        // `follow_slowly` divides by `USUAL_SAMPLES`, so below that many microseconds its steps
        // would round to 0. Use the mean then, as for the first samples.
        let old_usual_us = self.usual();
        let usual_us = if is_among_first_two || old_usual_us < USUAL_SAMPLES {
            mean_us
        } else {
            follow_slowly(old_usual_us, mean_us.saturating_add(deviation_us))
        };
        self.usual_us.store(usual_us, Relaxed);
    }

    fn push(&self, took_us: u32) {
        self.before_last_us
            .store(self.last_us.load(Relaxed), Relaxed);
        self.last_us.store(took_us, Relaxed);
    }
}

/// Moves the usual time a small step towards the current one. The current time counts as at most
/// twice the usual one, so that an endpoint that turns slow does not soon count as usually slow.
fn follow_slowly(usual_us: u32, current_us: u32) -> u32 {
    let target_us = current_us.min(usual_us.saturating_mul(2));
    (usual_us - usual_us / USUAL_SAMPLES).saturating_add(target_us / USUAL_SAMPLES)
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
        let mut now_us = 0;
        for took in samples {
            now_us += u64::from(*took);
            times.answered(*took, now_us);
        }
        times
    }

    /// Returns the mean time after responses of 1 ms, and then 20 that waited together for a second.
    fn after_slow_responses(is_silent: bool) -> u32 {
        let times = after(&[1_000; 10]);
        if is_silent {
            times.begin(1_000_000);
        }
        for nth in 0..20 {
            times.answered(1_000_000, 2_000_000 + nth);
        }
        times.mean().unwrap()
    }

    #[test]
    fn slow_responses_count_as_one_only_after_a_silence() {
        assert!(after_slow_responses(true) < 150_000);
        assert!(after_slow_responses(false) > 500_000);
    }

    #[test]
    fn the_typical_time_covers_only_the_responses_since_it_was_read() {
        let times = ResponseTimes::default();
        let mut seen = 0;
        times.answered(1024, 100_000);
        times.answered(16_384, 100_000);
        assert_eq!(
            (
                times.typical_since(&mut seen),
                times.typical_since(&mut seen)
            ),
            (Some(4096), None)
        );
        times.answered(512, 100_000);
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
        times.answered(10, 100_000);
        assert_eq!(times.at_least(2_000), 10);
    }

    proptest! {
        #[test]
        fn a_failure_never_makes_an_endpoint_look_faster(
            samples in proptest::collection::vec(1u32..100_000, 0..6), took in 0u32..200_000,
        ) {
            let times = after(&samples);
            let before = (times.at_least(1), times.expected(1));
            times.failed(took, 1_000_000);
            prop_assert!(times.at_least(1) >= before.0 && times.expected(1) >= before.1);
        }
    }
}
