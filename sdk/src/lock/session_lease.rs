//! How long a session can be trusted, and when it is renewed. Pure: time and randomness are
//! arguments.
//!
//! The server counts the TTL from the moment it handles a renewal, which is not before the client
//! sent it. So the session exists until `sent + TTL` by the client's clock, regardless of the
//! network, unless a server ends it for another reason. The client trusts it for 1 % less, because
//! clocks differ in speed. A renewal is sent at a third of the TTL. After a failure it is repeated
//! with a shorter backoff than other requests, because the end is near.

use std::time::Duration;

use tokio::time::Instant;

use crate::retry::Backoff;

/// The result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    /// The server renewed the session.
    Done,
    /// The request failed, so the result is unknown.
    Failed,
}

/// The times of one session.
#[derive(Debug, Clone)]
pub(super) struct SessionLease {
    ttl: Duration,
    backoff: Backoff,
    // When the last successful renewal was sent.
    sent: Instant,
    next: Instant,
    failures: u32,
}

impl SessionLease {
    /// Builds the lease of a session whose creation was requested at `sent`.
    pub(super) fn new(ttl: Duration, sent: Instant) -> Self {
        let backoff = Backoff {
            base: ttl / 100,
            max: ttl / 10,
        };
        Self {
            ttl,
            backoff,
            sent,
            next: sent + ttl / 3,
            failures: 0,
        }
    }

    /// Returns until when the session can be trusted.
    pub(super) fn deadline(&self) -> Instant {
        self.sent + (self.ttl - self.ttl / 100)
    }

    /// Returns when the next renewal is due, which is never after the deadline.
    pub(super) fn renew_at(&self) -> Instant {
        self.next.min(self.deadline())
    }

    /// Returns the timeout of one renewal, which leaves time for two more before the deadline.
    pub(super) fn timeout(&self) -> Duration {
        self.ttl / 6
    }

    /// Records the result of a renewal. An expired lease stays expired, because its holder may have
    /// noticed.
    pub(super) fn record(&mut self, renewal: Renewal, sent: Instant, now: Instant, random: u32) {
        match renewal {
            Renewal::Done if now >= self.deadline() => {}
            Renewal::Done => {
                // Responses may arrive out of order; the lease never shrinks.
                self.sent = self.sent.max(sent);
                self.next = self.sent + self.ttl / 3;
                self.failures = 0;
            }
            Renewal::Failed => {
                self.failures = self.failures.saturating_add(1);
                self.next = now + self.backoff.delay(self.failures, random);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TTL: Duration = Duration::from_secs(15);

    #[test]
    fn a_lease_counts_from_when_its_renewal_was_sent() {
        let start = Instant::now();
        let mut lease = SessionLease::new(TTL, start);
        assert_eq!(lease.renew_at(), start + Duration::from_secs(5));
        let sent = start + Duration::from_secs(5);
        lease.record(Renewal::Done, sent, sent + Duration::from_secs(4), 0);
        assert_eq!(
            lease.deadline(),
            sent + Duration::from_millis(14_850),
            "the time of the response does not count"
        );
        assert_eq!(lease.renew_at(), sent + Duration::from_secs(5));
        lease.record(Renewal::Failed, sent, sent, 0);
        assert_eq!(lease.renew_at(), sent + Duration::from_millis(150));
    }

    proptest! {
        /// Whatever the results, the lease ends less than a TTL after the last successful renewal
        /// was sent, and a renewal is due before that.
        #[test]
        fn a_lease_never_outlives_the_session(
            ttl in 1u64..100_000, steps in proptest::collection::vec((any::<bool>(), 0u64..30_000, any::<u32>()), 0..40),
        ) {
            let ttl = Duration::from_millis(ttl);
            let mut now = Instant::now();
            let mut lease = SessionLease::new(ttl, now);
            let mut kept_until = now + ttl;
            for (taken, took, random) in steps {
                let sent = lease.renew_at().max(now);
                now = sent + Duration::from_millis(took);
                let renewal = if taken { Renewal::Done } else { Renewal::Failed };
                let expired = now >= lease.deadline();
                if taken {
                    kept_until = kept_until.max(sent + ttl);
                }
                lease.record(renewal, sent, now, random);
                prop_assert!(!expired || now >= lease.deadline(), "an expired lease stays expired");
                prop_assert!(lease.deadline() < kept_until || ttl < Duration::from_nanos(100));
                prop_assert!(lease.renew_at() <= lease.deadline());
            }
        }
    }
}
