//! Recent request durations by the number of requests in flight on arrival: the server's part of
//! Prequal's signal.
//!
//! A duration is meaningless without its load: a busy server that has just become idle would look
//! slow, and all clients would move away from it and back together. Old durations are meaningless
//! as well, since the speed of a machine changes. So the last few requests are kept with their
//! load. The estimate is the mean of those with the load nearest to the current one, without the
//! slowest eighth: half as noisy as their median, and nearly as robust. Uses atomics of fixed size.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use crate::endpoint::LONG_CALL_US;

/// Number of samples that are kept, and that an estimate uses.
const KEPT: usize = 24;
const NEAREST: usize = 16;
/// Number of loads whose last estimate is kept.
const ESTIMATES_KEPT: usize = 64;
/// How long it is kept. A busy server meets the same load again only after a few milliseconds.
const ESTIMATE_PERIOD_MS: u64 = 8;
/// Maximum age of a sample in units of 64 ms: half a minute.
const AGE_MAX: u64 = 469;

/// A request below this duration is clearly of another kind than a long one.
const QUICK_US: u32 = LONG_CALL_US / 10;

const LOAD_BITS: u32 = 14;
const LOAD_MAX: u32 = (1 << LOAD_BITS) - 1;
const TIME_BITS: u32 = 18;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
/// Milliseconds per unit of time, as a shift. Times wrap around after 4.6 hours.
const TIME_UNIT: u32 = 6;

/// The recent durations of a server with their loads.
#[derive(Debug)]
pub(crate) struct Samples {
    next: AtomicU32,
    /// Duration in microseconds (32 bits), time (18), load (14). 0: empty.
    samples: [AtomicU64; KEPT],
    /// The last estimates by their load, packed as the samples but with their period as the time.
    estimates: [AtomicU64; ESTIMATES_KEPT],
}

impl Default for Samples {
    fn default() -> Self {
        Self {
            next: AtomicU32::new(0),
            samples: [const { AtomicU64::new(0) }; KEPT],
            estimates: [const { AtomicU64::new(0) }; ESTIMATES_KEPT],
        }
    }
}

/// One finished request, unpacked from its slot.
struct Sample {
    micros: u32,
    /// The number of requests in flight when it arrived, including itself.
    load: u32,
}

impl Sample {
    /// Unpacks the bits that [`Samples::note`] has stored; `None` if the slot is empty or too old.
    #[inline]
    fn recent(bits: u64, now_ms: u64) -> Option<Self> {
        // The mask removes the duration's bits, and keeps the age right when the time wraps around.
        let age = (now_ms >> TIME_UNIT).wrapping_sub(bits >> LOAD_BITS) & TIME_MASK;
        if bits == 0 || age > AGE_MAX {
            return None;
        }

        Some(Self {
            micros: (bits >> 32) as u32,
            load: (bits as u32 & LOAD_MAX).max(1),
        })
    }

    /// Returns how far the sample's load is from `load`, in 64ths of the higher one. So 1 is as far
    /// from 2 as 50 is from 100.
    #[inline]
    fn distance_to(&self, load: u32) -> u64 {
        u64::from(self.load.abs_diff(load) * 64 / self.load.max(load))
    }
}

impl Samples {
    /// Records a request that arrived as the `load`-th in flight, took `micros` and ended at
    /// `now_ms`.
    pub(crate) fn note(&self, load: u32, micros: u32, now_ms: u64) {
        let slot = self.next.fetch_add(1, Relaxed) as usize % KEPT;

        // The duration is at least 1, because a sample of 0 marks an empty slot.
        let duration_bits = u64::from(micros.max(1)) << 32;
        let time_bits = ((now_ms >> TIME_UNIT) & TIME_MASK) << LOAD_BITS;
        let load_bits = u64::from(load.min(LOAD_MAX));
        self.samples[slot].store(duration_bits | time_bits | load_bits, Relaxed);
    }

    /// Reports whether `open` long requests are the server's usual work, and no streams: hardly any
    /// recent request was quick, and long ones end at a rate that fits their number.
    pub(crate) fn are_usual_work(&self, open: u32, now_ms: u64) -> bool {
        let mut all = 0;
        let mut quick = 0;
        let mut long = 0;
        let slots = self.samples.iter();
        for sample in slots.filter_map(|slot| Sample::recent(slot.load(Relaxed), now_ms)) {
            all += 1;
            quick += u32::from(sample.micros < QUICK_US);
            long += u32::from(sample.micros >= LONG_CALL_US);
        }

        // Both limits are a quarter.
        quick * 4 < all && long * 4 >= open.min(KEPT as u32)
    }

    /// As [`Self::estimate`], but repeats an estimate for the same load within its period. An
    /// estimate costs a busy server more than any other step of a request.
    pub(crate) fn recent_estimate(&self, load: u32, now_ms: u64) -> u32 {
        let load = load.clamp(1, LOAD_MAX);
        let slot = &self.estimates[load as usize % ESTIMATES_KEPT];
        let period = now_ms / ESTIMATE_PERIOD_MS;
        let time_and_load = ((period & TIME_MASK) << LOAD_BITS) | u64::from(load);

        // The first sample takes effect at once.
        let last = slot.load(Relaxed);
        let last_us = (last >> 32) as u32;
        if last as u32 == time_and_load as u32 && last_us > 0 {
            return last_us;
        }

        let micros = self.estimate(load, now_ms);
        slot.store((u64::from(micros) << 32) | time_and_load, Relaxed);
        micros
    }

    /// Estimates the latency that this server reports to its callers, in microseconds: how long a
    /// request takes if `load` requests are in flight, including itself. Returns 0 if there is no
    /// recent sample.
    ///
    /// Takes up to [`NEAREST`] recent samples whose load is nearest to `load`, converts their
    /// durations to that load, and returns the mean without the slowest eighth.
    pub(crate) fn estimate(&self, load: u32, now_ms: u64) -> u32 {
        let load = load.clamp(1, LOAD_MAX);

        // Each candidate packs two numbers: above bit 32, how far the sample's load is from `load`;
        // below, its duration. The nearest candidates are therefore the least.
        let mut candidates = [u64::MAX; KEPT];
        let mut count = 0;
        for slot in &self.samples {
            let Some(sample) = Sample::recent(slot.load(Relaxed), now_ms) else {
                continue;
            };
            let micros = duration_at_load(sample.micros, sample.load, load);
            candidates[count] = (sample.distance_to(load) << 32) | u64::from(micros);
            count += 1;
        }
        if count == 0 {
            return 0;
        }

        // Of the nearest samples only the durations matter, so their distances are masked off.
        let nearest = count.min(NEAREST);
        candidates[..count].select_nth_unstable(nearest - 1);
        let mut durations = &mut candidates[..nearest];
        for duration in &mut *durations {
            *duration &= u64::from(u32::MAX);
        }

        // Leave out the slowest eighth, so that a few outliers do not move the mean.
        for _ in 0..nearest / 8 {
            let (faster, _slowest, _) = durations.select_nth_unstable(durations.len() - 1);
            durations = faster;
        }
        (durations.iter().sum::<u64>() / durations.len() as u64) as u32
    }
}

/// Converts a duration from one load to another. Within a factor of two it stays the same; beyond,
/// the requests in flight share the server.
fn duration_at_load(micros: u32, from: u32, to: u32) -> u32 {
    let micros = u64::from(micros);
    let from = u64::from(from);
    let to = u64::from(to);

    let scaled = if from > 2 * to {
        micros * 2 * to / from
    } else if to > 2 * from {
        micros * to / (2 * from)
    } else {
        micros
    };
    u32::try_from(scaled).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_estimate_is_repeated_only_for_its_load_and_millisecond() {
        let samples = Samples::default();
        assert_eq!(samples.recent_estimate(1, 7), 0);
        samples.note(1, 100, 7);
        assert_eq!(samples.recent_estimate(1, 7), 100);

        samples.note(1, 300, 7);
        assert_eq!(samples.recent_estimate(1, 7), 100);
        assert_eq!(samples.recent_estimate(2, 7), 200);
        assert_eq!(samples.recent_estimate(1, 8), 200);
        assert_eq!(samples.recent_estimate(65, 8), samples.estimate(65, 8));
    }

    #[test]
    fn estimates_use_samples_at_a_similar_load() {
        let samples = Samples::default();
        assert_eq!(samples.estimate(1, 10), 0, "nothing is known");
        for _ in 0..NEAREST {
            samples.note(40, 90_000, 20);
        }
        for micros in [900, 1_000, 50_000, 1_100, 1_000] {
            samples.note(2, micros, 10);
        }
        assert_eq!(
            (samples.estimate(40, 20), samples.estimate(38, 20)),
            (90_000, 90_000)
        );
        assert!(
            samples.estimate(2, 20) < 10_000,
            "an idle server is not estimated by its busy time"
        );
    }

    #[test]
    fn old_samples_count_for_half_a_minute() {
        let samples = Samples::default();
        for _ in 0..5 {
            samples.note(4, 10_000, 10);
        }
        assert_eq!(
            (samples.estimate(4, 29_000), samples.estimate(4, 31_000)),
            (10_000, 0)
        );
        for _ in 0..KEPT {
            samples.note(5, 20_000, 31_000);
        }
        assert_eq!(samples.estimate(5, 31_000), 20_000);
    }

    proptest! {
        #[test]
        fn the_estimate_lies_within_the_samples(
            seen in proptest::collection::vec((1u32..8, 1u32..1 << 31), 1..60),
            load in 4u32..8,
        ) {
            let samples = Samples::default();
            for (load, micros) in &seen {
                samples.note(*load, *micros, 5);
            }
            let estimate = samples.estimate(load, 5);
            let kept = &seen[seen.len().saturating_sub(KEPT)..];
            let scaled: Vec<u32> = kept
                .iter()
                .map(|(from, micros)| duration_at_load(*micros, *from, load))
                .collect();
            let least = scaled.iter().min().unwrap();
            let most = scaled.iter().max().unwrap();
            prop_assert!((least..=most).contains(&&estimate));
        }
    }
}
