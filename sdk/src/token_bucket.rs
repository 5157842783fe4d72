//! The token bucket of all rate limits. Pure: time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// Allows a burst, then a number of requests each second.
#[derive(Debug)]
pub struct TokenBucket {
    per_second: f64,
    burst: f64,
    /// The tokens that were taken and are not refilled yet.
    used: f64,
    refilled: Option<Instant>,
}

impl TokenBucket {
    /// Builds a full bucket. A burst of zero stands for the requests of one second.
    #[must_use]
    pub fn new(per_second: f64, burst: u32) -> Self {
        let burst = if burst == 0 {
            per_second.max(1.0)
        } else {
            burst.into()
        };
        Self {
            per_second,
            burst,
            used: 0.0,
            refilled: None,
        }
    }

    /// Builds the limit of one watch. A server may legitimately respond at once many times in a
    /// row.
    pub(crate) fn queries() -> Self {
        Self::new(10.0, 10)
    }

    /// Takes a token, if there is one.
    pub fn try_take(&mut self, now: Instant) -> bool {
        self.refill(now);
        let has_token = self.used + 1.0 <= self.burst;
        if has_token {
            self.used += 1.0;
        }
        has_token
    }

    /// Takes a token, and returns when it may be used: `now` while there are tokens.
    pub(crate) fn take(&mut self, now: Instant) -> Instant {
        self.refill(now);
        self.used += 1.0;
        let missing_tokens = (self.used - self.burst).max(0.0);
        now + Duration::from_secs_f64(missing_tokens / self.per_second)
    }

    fn refill(&mut self, now: Instant) {
        let then = self.refilled.unwrap_or(now);
        let new_tokens = now.duration_since(then).as_secs_f64() * self.per_second;
        self.used = (self.used - new_tokens).max(0.0);
        self.refilled = Some(now.max(then));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_one_query_per_period() {
        let start = Instant::now();
        let period = Duration::from_millis(100);
        let mut bucket = TokenBucket::new(10.0, 3);
        let waits: Vec<Duration> = (0..5).map(|_| bucket.take(start) - start).collect();
        assert_eq!(waits, [0, 0, 0, 1, 2].map(|periods| period * periods));
        let later = start + Duration::from_secs(60);
        assert_eq!(bucket.take(later), later, "the bucket fills up again");
    }
}
