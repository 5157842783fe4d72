//! Exponential backoff with jitter. Pure: the number of failures and a random number are arguments.

use std::time::Duration;

/// The wait between attempts after failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The wait after the first failure, before jitter.
    pub base: Duration,
    /// The maximum wait.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            base: Duration::from_millis(100),
            max: Duration::from_secs(15),
        }
    }
}

impl Backoff {
    /// Returns the wait after the `failures`-th failure in a row, counted from 1. The base is
    /// doubled per failure and capped; then `random`, any random number, takes away up to a
    /// half. Jitter only shortens the wait, so the cap holds, and at least half remains, so a
    /// failing server is not overloaded.
    #[must_use]
    pub fn delay(&self, failures: u32, random: u32) -> Duration {
        let full = callboard_proto::backoff::doubling(self.base, self.max, failures);
        let jitter = full.mul_f64(0.5 * f64::from(random) / f64::from(u32::MAX));
        full - jitter.min(full)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn waits_double_to_the_cap() {
        let backoff = Backoff::default();
        let millis: Vec<u128> = (1..=9)
            .map(|failures| backoff.delay(failures, 0).as_millis())
            .collect();
        assert_eq!(millis, [100, 200, 400, 800, 1600, 3200, 6400, 12800, 15000]);
        assert_eq!(backoff.delay(1, u32::MAX).as_millis(), 50);
    }

    proptest! {
        #[test]
        fn jitter_takes_at_most_half(failures: u32, random: u32, base in 1u64..10_000, max in 1u64..100_000) {
            let backoff = Backoff { base: Duration::from_millis(base), max: Duration::from_millis(max) };
            let full = backoff.delay(failures, 0);
            let wait = backoff.delay(failures, random);
            prop_assert!(wait <= full && full <= backoff.max.max(backoff.base));
            prop_assert!(wait + Duration::from_nanos(2) >= full / 2);
        }

        #[test]
        fn waits_never_shrink_with_more_failures(failures in 1u32..100) {
            let backoff = Backoff::default();
            prop_assert!(backoff.delay(failures + 1, 0) >= backoff.delay(failures, 0));
        }
    }
}
