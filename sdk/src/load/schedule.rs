//! How many load probes are due: a number per pick, minus the loads that responses reported, within
//! a limit per process.
//!
//! Pure: times and counts are arguments. Used by [`super::Prober`].

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::endpoint::Clock;

/// Maximum number of due probes. By then the pool has been replaced twice.
const DUE_MAX: f64 = 32.0;

/// Computes the probes that the picks of one service require.
#[derive(Debug)]
pub struct Schedule {
    per_pick: f64,
    unsent: f64,
    picks: u64,
    replies: u64,
    /// The number of recorded loads that were replies to this prober's probes.
    probe_replies: u64,
}

impl Schedule {
    /// Builds a schedule with this number of probes per pick.
    #[must_use]
    pub fn new(per_pick: u32) -> Self {
        Self {
            per_pick: per_pick.into(),
            unsent: 0.0,
            picks: 0,
            replies: 0,
            probe_replies: 0,
        }
    }

    /// Returns the number of due probes, given the total number of picks and replies.
    #[must_use]
    pub fn due(&self, picks: u64, replies: u64) -> u32 {
        self.due_exactly(picks, replies) as u32
    }

    /// Records how many probes were sent. The others stay due.
    pub fn sent(&mut self, count: u32, picks: u64, replies: u64) {
        self.unsent = self.due_exactly(picks, replies) - f64::from(count);
        self.picks = picks;
        self.replies = replies;
        self.probe_replies = 0;
    }

    /// Records a reply to a probe.
    pub fn replied(&mut self) {
        self.probe_replies += 1;
    }

    fn due_exactly(&self, picks: u64, replies: u64) -> f64 {
        let picks = picks.wrapping_sub(self.picks) as f64;
        // Each load that came with a response saves a probe.
        let reported = replies
            .wrapping_sub(self.replies)
            .saturating_sub(self.probe_replies) as f64;
        (self.unsent + picks * self.per_pick - reported).clamp(0.0, DUE_MAX)
    }
}

/// Limits the probes that a process sends per second, over all services.
#[derive(Debug)]
pub struct ProbeBudget {
    clock: Clock,
    /// The time between two probes at the even rate.
    interval_us: u64,
    /// When the next probe would be due if they were sent evenly.
    next_us: AtomicU64,
}

impl ProbeBudget {
    /// Maximum burst, in microseconds of the even rate: 20 ms.
    const BURST_US: u64 = 20_000;

    /// Builds a budget of this many probes per second, at least one.
    #[must_use]
    pub fn new(per_second: u32, clock: Clock) -> Self {
        Self {
            clock,
            interval_us: 1_000_000 / u64::from(per_second.clamp(1, 1_000_000)),
            next_us: AtomicU64::new(0),
        }
    }

    /// Takes up to `wanted` probes, and returns how many may be sent now.
    pub fn take(&self, wanted: u32) -> u32 {
        let now_us = self.clock.micros();
        let mut next_us = self.next_us.load(Relaxed);
        loop {
            // Unused time is saved up for at most one burst.
            let from_us = next_us.max(now_us.saturating_sub(Self::BURST_US));
            let available = now_us.saturating_sub(from_us) / self.interval_us;
            let granted = u64::from(wanted).min(available);
            if granted == 0 {
                return 0;
            }

            // The prober of another service may have taken probes meanwhile.
            let after_us = from_us + granted * self.interval_us;
            match self
                .next_us
                .compare_exchange_weak(next_us, after_us, Relaxed, Relaxed)
            {
                Ok(_) => return granted as u32,
                Err(current_us) => next_us = current_us,
            }
        }
    }

    /// Returns the time until another probe may be sent.
    #[must_use]
    pub fn pause(&self) -> Duration {
        let due_us = self.next_us.load(Relaxed) + self.interval_us;
        Duration::from_micros(due_us.saturating_sub(self.clock.micros()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_loads_replace_probes() {
        let mut schedule = Schedule::new(3);
        assert_eq!(schedule.due(0, 0), 0);
        assert_eq!(schedule.due(2, 0), 6);
        schedule.sent(6, 2, 0);
        assert_eq!(schedule.due(2, 0), 0);
        for _ in 0..6 {
            schedule.replied();
        }
        assert_eq!(
            schedule.due(4, 8),
            4,
            "two of the eight loads were reported by responses"
        );
        assert_eq!(schedule.due(1_000, 8), 32);
        schedule.sent(30, 1_000, 8);
        assert_eq!(schedule.due(1_000, 8), 2, "unsent probes stay due");
        assert_eq!(schedule.due(1_000, 50), 0);
    }

    #[test]
    fn the_budget_holds_over_every_second() {
        let clock = Clock::manual();
        let budget = ProbeBudget::new(2_000, clock.clone());
        clock.advance(Duration::from_secs(10));
        let mut sent = budget.take(1_000);
        assert_eq!(sent, 40, "a burst of 20 ms after a pause");
        assert!(budget.pause() > Duration::ZERO);
        for _ in 0..1_000 {
            clock.advance(Duration::from_millis(1));
            sent += budget.take(1_000);
        }
        assert_eq!(sent, 2_040);
    }
}
