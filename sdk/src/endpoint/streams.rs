//! Counts the streams among the calls in flight, at a caller and at a server alike.
//!
//! A *stream* is a call that stays open for longer than a second, and is expected to: a
//! subscription, server-sent events, a WebSocket, a long poll, a connection. Calls that may be one
//! are counted by their age, so that none needs a timer.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

/// A call that is open for this long is a long one.
pub(crate) const LONG_CALL_US: u32 = 1_000_000;
/// Young calls are counted by the period in which they began. So a call becomes a stream after
/// 1 to 1.5 s.
const PERIOD_US: u64 = 500_000;
const YOUNG_PERIODS: usize = 3;

/// The open calls that may be streams.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    open: AtomicU32,
    /// The number of a period in the upper half, and its open calls in the lower.
    young: [AtomicU64; YOUNG_PERIODS],
}

impl Streams {
    /// Counts a call that may be a stream.
    #[inline]
    pub(crate) fn begin(&self, begun_us: u64) {
        let period = begun_us / PERIOD_US;
        // If the word has a later period, the call is not young any more.
        _ = self.word_of(period).try_update(Relaxed, Relaxed, |word| {
            let counted = word.max(period << 32);
            (counted >> 32 == period).then_some(counted + 1)
        });
        self.open.fetch_add(1, Relaxed);
    }

    /// Ends the call that began at this time.
    #[inline]
    pub(crate) fn end(&self, begun_us: u64) {
        self.open.fetch_sub(1, Relaxed);

        let period = begun_us / PERIOD_US;
        _ = self.word_of(period).try_update(Relaxed, Relaxed, |word| {
            (word >> 32 == period).then(|| word - 1)
        });
    }

    /// Returns how many of the calls have become streams. Asks for the time only if any is open.
    #[inline]
    pub(crate) fn count(&self, now_us: impl FnOnce() -> u64) -> u32 {
        let open = self.open.load(Relaxed);
        if open == 0 {
            return 0;
        }

        let period = now_us() / PERIOD_US;
        let words = self.young.iter().map(|word| word.load(Relaxed));
        let young: u32 = words
            .filter(|word| (word >> 32) + YOUNG_PERIODS as u64 > period)
            .map(|word| word as u32)
            .sum();
        open.saturating_sub(young)
    }

    fn word_of(&self, period: u64) -> &AtomicU64 {
        &self.young[(period % YOUNG_PERIODS as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_call_is_a_stream_from_a_second_and_a_half_at_the_latest(
            steps in prop::collection::vec((0..900_000_u64, any::<Option<prop::sample::Index>>()), 1..60),
        ) {
            let streams = Streams::default();
            let mut open: Vec<u64> = Vec::new();
            let mut now_us = 0;
            for (pause_us, ending) in steps {
                now_us += pause_us;
                match ending.filter(|_| !open.is_empty()) {
                    Some(index) => streams.end(open.swap_remove(index.index(open.len()))),
                    None => {
                        streams.begin(now_us);
                        open.push(now_us);
                    }
                }

                let older = |age_us| open.iter().filter(|at| now_us - *at >= age_us).count();
                let counted = streams.count(|| now_us) as usize;
                prop_assert!((older(1_500_000)..=older(1_000_000)).contains(&counted));
            }
        }
    }
}
