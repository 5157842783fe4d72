//! The share of its calls that an endpoint or a target keeps after bad calls. It recovers by
//! itself.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The time in which a weight doubles, in milliseconds.
const DOUBLING: f32 = 3_000.0;
/// The lowest weight. It is back at 1 after 30 seconds.
const WEIGHT_MIN: f32 = 1.0 / 1024.0;

/// Holds the time at which the weight is 1 again, in milliseconds of the service's clock.
#[derive(Debug, Default)]
pub(crate) struct Weight(AtomicU64);

impl Weight {
    /// Below this weight, an endpoint is ejected.
    pub(crate) const USABLE: f32 = 1.0 / 16.0;

    #[inline]
    pub(crate) fn is_lowered(&self, now: u64) -> bool {
        self.0.load(Relaxed) > now
    }

    pub(crate) fn at(&self, now: u64) -> f32 {
        (-(self.0.load(Relaxed).saturating_sub(now) as f32) / DOUBLING).exp2()
    }

    /// Lowers the weight unless it is lower already, and returns when it will have recovered.
    pub(crate) fn lower(&self, weight: f32, now: u64) -> u64 {
        let recovered = now + (-weight.max(WEIGHT_MIN).log2() * DOUBLING) as u64;
        self.0.fetch_max(recovered, Relaxed).max(recovered)
    }

    pub(crate) fn restore(&self) {
        self.0.store(0, Relaxed);
    }
}
