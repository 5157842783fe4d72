//! The share of its calls that an endpoint or a target keeps after bad calls. It recovers by
//! itself.
//!
//! A weight doubles at a fixed rate until it is 1. So only the time at which it reaches 1 is
//! stored, and no timer is needed: a weight that recovers in 6 s is 1/4 now, and 1/2 in 3 s.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The time in which a weight doubles.
const DOUBLING_MS: f32 = 3_000.0;
/// The lowest weight. It is back at 1 after 30 seconds.
const WEIGHT_MIN: f32 = 1.0 / 1024.0;

/// Holds the time at which the weight is 1 again, in milliseconds of the service's clock.
#[derive(Debug, Default)]
pub(crate) struct Weight(AtomicU64);

impl Weight {
    /// Below this weight, an endpoint is ejected.
    pub(crate) const USABLE: f32 = 1.0 / 16.0;

    #[inline]
    pub(crate) fn is_lowered(&self, now_ms: u64) -> bool {
        self.0.load(Relaxed) > now_ms
    }

    /// Returns the weight, which is at most 1.
    pub(crate) fn at(&self, now_ms: u64) -> f32 {
        let remaining_ms = self.0.load(Relaxed).saturating_sub(now_ms);
        (-(remaining_ms as f32) / DOUBLING_MS).exp2()
    }

    /// Lowers the weight unless it is lower already, and returns when it will have recovered.
    pub(crate) fn lower(&self, weight: f32, now_ms: u64) -> u64 {
        let doublings = -weight.max(WEIGHT_MIN).log2();
        let recovered_at_ms = now_ms + (doublings * DOUBLING_MS) as u64;
        self.0
            .fetch_max(recovered_at_ms, Relaxed)
            .max(recovered_at_ms)
    }

    pub(crate) fn restore(&self) {
        self.0.store(0, Relaxed);
    }
}
