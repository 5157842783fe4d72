//! A token bucket that limits how often a watch sends a query, however fast the servers respond. A server may
//! legitimately respond at once many times in a row. Pure: time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// Allows a burst, then one query per period.
#[derive(Debug)]
pub(super) struct TokenBucket {
    period: Duration,
    burst: u32,
    // When the bucket would be full again.
    full_at: Instant,
}

impl TokenBucket {
    fn new(period: Duration, burst: u32, now: Instant) -> Self {
        Self { period, burst, full_at: now }
    }

    /// Builds the limit of one watch: a burst of ten queries, then ten a second.
    pub(super) fn queries(now: Instant) -> Self {
        Self::new(Duration::from_millis(100), 10, now)
    }

    /// Takes a token. Returns when the query may be sent: `now` while there are tokens.
    pub(super) fn take(&mut self, now: Instant) -> Instant {
        self.full_at = self.full_at.max(now) + self.period;
        let allowed = self.full_at.checked_sub(self.period * self.burst).unwrap_or(now);
        allowed.max(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_one_query_per_period() {
        let start = Instant::now();
        let period = Duration::from_millis(100);
        let mut bucket = TokenBucket::new(period, 3, start);
        let waits: Vec<Duration> = (0..5).map(|_| bucket.take(start) - start).collect();
        assert_eq!(waits, [0, 0, 0, 1, 2].map(|periods| period * periods));
        let later = start + Duration::from_secs(60);
        assert_eq!(bucket.take(later), later, "the bucket fills up again");
    }
}
