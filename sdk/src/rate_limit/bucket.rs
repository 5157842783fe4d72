//! A token bucket. Pure: time is an argument.

use tokio::time::Instant;

/// Allows a burst of requests, and then a number of them each second.
#[derive(Debug)]
pub(super) struct Bucket {
    per_second: f64,
    burst: f64,
    /// The tokens that were taken and are not refilled yet.
    used: f64,
    refilled: Option<Instant>,
}

impl Bucket {
    /// Builds a full bucket. A burst of zero stands for the requests of one second.
    pub(super) fn new(per_second: u32, burst: u32) -> Self {
        let burst = if burst == 0 { per_second } else { burst };
        Self { per_second: per_second.into(), burst: burst.into(), used: 0.0, refilled: None }
    }

    /// Takes a token, if there is one.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        if let Some(then) = self.refilled.replace(now) {
            self.used = (self.used - now.duration_since(then).as_secs_f64() * self.per_second).max(0.0);
        }
        let has_token = self.used + 1.0 <= self.burst;
        if has_token {
            self.used += 1.0;
        }
        has_token
    }
}
