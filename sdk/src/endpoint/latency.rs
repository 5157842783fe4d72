//! The moving average of the duration of calls to one endpoint, which rises at once and falls
//! slowly.
//!
//! The rule is Finagle's peak EWMA: a sample above the average replaces it; one below lowers it by
//! a share that grows with the time since the last sample, `1 - exp(-dt / tau)`. Average and time
//! share one word, so both change together without a lock; nothing is computed when it is read.
//! Written when a call ends; read by peak EWMA and by the policies of applications.
//!
//! ```text
//!  63                          32 31                           0
//! | average in µs: bits of an f32 | time of the last sample, ms |
//! ```

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Holds the moving average of the duration of calls, and the time of its last sample.
#[derive(Debug, Default)]
pub struct Latency(AtomicU64);

/// The word before the first sample.
const NO_SAMPLE: u64 = 0;

/// Packs an average and the time of its last sample. The time wraps after 49 days.
#[inline]
fn pack(average_us: f32, now_ms: u64) -> u64 {
    (u64::from(average_us.to_bits()) << 32) | u64::from(now_ms as u32)
}

/// Returns the bits of the average in a word.
#[inline]
fn average_bits(word: u64) -> u64 {
    word >> 32
}

/// Returns the time since the last sample of a word, modulo 2^32.
#[inline]
fn age_ms(word: u64, now_ms: u64) -> u32 {
    (now_ms as u32).wrapping_sub(word as u32)
}

impl Latency {
    /// The time after which a sample has lost 63 % of its influence, in milliseconds.
    pub const TAU: f32 = 10_000.0;

    /// Returns the average in microseconds; 0 before the first sample.
    #[inline]
    #[must_use]
    pub fn average(&self) -> f32 {
        f32::from_bits(average_bits(self.0.load(Relaxed)) as u32)
    }

    /// Returns the average as if it had decayed since its last sample: by half every 6.9 s (`TAU`
    /// times the natural logarithm of 2), so that an endpoint that was avoided after one peak
    /// is tried again. 0 before the first sample.
    ///
    /// Halves are exact; between them the bits of the number are read as its logarithm (Schraudolph
    /// 1999), which is at most 7 % off and costs a multiplication.
    #[inline]
    #[must_use]
    pub fn faded(&self, now_ms: u64) -> f32 {
        /// Subtracting this from the bits of a float lowers its exponent by one, which halves it.
        const BITS_PER_HALVING: u32 = 1 << (f32::MANTISSA_DIGITS - 1);
        const HALF_LIFE_MS: f32 = Latency::TAU * std::f32::consts::LN_2;
        const BITS_PER_MS: u64 = (BITS_PER_HALVING as f32 / HALF_LIFE_MS) as u64;

        let word = self.0.load(Relaxed);
        // A sample may be newer than the coarse clock. Its age is then negative, and counts as 0.
        let age_ms = (age_ms(word, now_ms) as i32).max(0);
        let decay = age_ms as u64 * BITS_PER_MS;
        f32::from_bits(average_bits(word).saturating_sub(decay) as u32)
    }

    /// Clears the average.
    pub(super) fn reset(&self) {
        self.0.store(NO_SAMPLE, Relaxed);
    }

    /// Adds a sample of `micros` at `now_ms` of the service's clock.
    pub fn observe(&self, micros: f32, now_ms: u64) {
        // An average of 0 means "no sample", and one that is not finite would never fall again.
        let sample_us = if micros.is_finite() {
            micros.max(1.0)
        } else {
            f32::MAX
        };

        let mut word = self.0.load(Relaxed);
        loop {
            let average_us = f32::from_bits(average_bits(word) as u32);
            let is_peak = word == NO_SAMPLE || sample_us >= average_us;
            let next_us = if is_peak {
                sample_us
            } else {
                let old_share = (-(age_ms(word, now_ms) as f32) / Self::TAU).exp();
                average_us * old_share + sample_us * (1.0 - old_share)
            };

            let next = pack(next_us, now_ms);
            match self.0.compare_exchange_weak(word, next, Relaxed, Relaxed) {
                Ok(_) => return,
                Err(newer) => word = newer,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_counts_at_once_and_fades_by_time() {
        let latency = Latency::default();
        assert_eq!(latency.average(), 0.0);
        latency.observe(1000.0, 5);
        latency.observe(50_000.0, 6);
        assert_eq!(latency.average(), 50_000.0);
        latency.observe(1000.0, 6);
        assert_eq!(latency.average(), 50_000.0, "no time has passed");
        latency.observe(1000.0, 10_006);
        let expected = 50_000.0 * (-1.0f32).exp() + 1000.0 * (1.0 - (-1.0f32).exp());
        assert!((latency.average() - expected).abs() < 1.0);
    }

    #[test]
    fn an_average_decays_while_no_call_is_made() {
        let latency = Latency::default();
        assert_eq!(latency.faded(99), 0.0);
        latency.observe(8000.0, 5);
        assert_eq!((latency.faded(5), latency.faded(4)), (8000.0, 8000.0));
        for passed in [100u64, 3000, 10_000, 60_000] {
            let due = 8000.0 * (-(passed as f32) / Latency::TAU).exp();
            let got = latency.faded(5 + passed);
            assert!((got / due - 1.0).abs() < 0.07, "{got} for {due}");
        }
        assert!(latency.faded(1 << 30) < 1.0e-6);
    }

    #[test]
    fn not_a_number_counts_as_slow_and_zero_as_a_sample() {
        let latency = Latency::default();
        latency.observe(0.0, 1);
        assert_eq!(latency.average(), 1.0);
        latency.observe(f32::NAN, 1);
        assert_eq!(latency.average(), f32::MAX);
    }
}
