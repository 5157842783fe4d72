//! The retry budget: at most 20 % of the calls plus 10 per second are retried (the rule of
//! Finagle's retry budget). That is the ceiling in good times; `storm` applies while a service fails.
//!
//! Counting a call takes one or two atomic operations; only a retry reads the clock.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::{Duration, Instant};

/// The cost of a retry in budget units.
const RETRY: i64 = 1000;
/// Maximum balance earned by calls: 500 retries.
const SAVED_MAX: i64 = 500 * RETRY;
/// Maximum balance earned over time: the retries of ten seconds.
const RESERVE_SECONDS: u64 = 10;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// Grants or refuses retries. Clients may share one.
#[derive(Debug)]
pub struct RetryBudget {
    per_call: i64,
    per_second: u64,
    saved: AtomicI64,
    // Up to which microsecond since `started` the balance from time is spent.
    spent_until: AtomicU64,
    started: Instant,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self::new(0.2, 10)
    }
}

impl RetryBudget {
    /// Builds a budget from a share of the calls (0.2 means 20 %) and a number of retries per
    /// second.
    #[must_use]
    pub fn new(share: f64, per_second: u32) -> Self {
        Self {
            per_call: (share.clamp(0.0, 1.0) * RETRY as f64) as i64,
            per_second: per_second.into(),
            saved: AtomicI64::new(0),
            spent_until: AtomicU64::new(0),
            // The balance from time is full at the start.
            started: Instant::now()
                .checked_sub(Duration::from_secs(RESERVE_SECONDS))
                .unwrap_or_else(Instant::now),
        }
    }

    /// Returns the share of the calls that may be retried.
    pub(crate) fn share(&self) -> f64 {
        self.per_call as f64 / RETRY as f64
    }

    /// Counts a call.
    #[inline]
    pub fn deposit(&self) {
        if self.saved.load(Relaxed) < SAVED_MAX {
            self.saved.fetch_add(self.per_call, Relaxed);
        }
    }

    /// Withdraws a retry at `now`; false when the budget is exhausted.
    #[must_use]
    pub fn withdraw(&self, now: Instant) -> bool {
        let saved = self.saved.try_update(Relaxed, Relaxed, |saved| {
            (saved >= RETRY).then_some(saved - RETRY)
        });
        saved.is_ok() || self.withdraw_reserve(now)
    }

    /// Withdraws a retry from the balance that is earned over time. That balance is the time
    /// between `spent_until` and now, and each retry costs a fixed part of it.
    fn withdraw_reserve(&self, now: Instant) -> bool {
        let Some(cost_us) = MICROS_PER_SECOND.checked_div(self.per_second) else {
            return false;
        };

        let elapsed = now.saturating_duration_since(self.started);
        let now_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        // Older time has expired, so that a long calm period allows no larger burst.
        let oldest_us = now_us.saturating_sub(RESERVE_SECONDS * MICROS_PER_SECOND);

        self.spent_until
            .try_update(Relaxed, Relaxed, |spent_until_us| {
                let until_us = spent_until_us.max(oldest_us) + cost_us;
                (until_us <= now_us).then_some(until_us)
            })
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fifth_of_the_calls_and_ten_per_second_are_retried() {
        let budget = RetryBudget::default();
        let now = Instant::now();
        let granted = |at: Instant| (0..10_000).take_while(|_| budget.withdraw(at)).count();
        let reserve = granted(now);
        assert!(
            (100..=101).contains(&reserve),
            "the balance covers ten seconds: {reserve}"
        );
        for _ in 0..1000 {
            budget.deposit();
        }
        assert_eq!(granted(now), 200);
        assert_eq!(granted(now + Duration::from_secs(3)), 30);
        let long = granted(now + Duration::from_secs(3600));
        assert_eq!(long, 100, "the balance covers at most ten seconds");
    }

    #[test]
    fn the_balance_is_bounded_and_zero_allows_no_retry() {
        let budget = RetryBudget::new(1.0, 0);
        for _ in 0..10_000 {
            budget.deposit();
        }
        let now = Instant::now();
        assert_eq!(
            (0..10_000).take_while(|_| budget.withdraw(now)).count(),
            500
        );
        assert!(!RetryBudget::new(0.0, 0).withdraw(now));
    }
}
