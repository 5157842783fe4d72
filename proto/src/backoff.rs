//! The pause between attempts that keep failing.

use std::time::Duration;

/// The pause after a number of failures in a row: `first` after one, and twice as long after each
/// further one, up to `max`.
#[must_use]
pub fn doubling(first: Duration, max: Duration, failures: u32) -> Duration {
    // A larger shift would overflow the factor, which is a `u32`.
    let doublings = failures.saturating_sub(1).min(31);
    first.saturating_mul(1 << doublings).min(max)
}
