//! Call counts, and the recent calls of a caller and service whose last summary has too few calls
//! to judge.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The number of calls that is enough to judge a service.
pub(super) const SAMPLE_CALLS: u64 = 20;
/// How long a call is remembered for judging a service.
const RETENTION: Duration = Duration::from_secs(60);

/// Calls by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    begun: u64,
    /// The calls that did not succeed.
    pub(super) failed: u64,
    /// The failed calls that got no response.
    pub(super) unanswered: u64,
}

impl Counts {
    /// From the fields of a summary, whose errors do not include the unanswered calls.
    pub(super) fn new(calls: u64, errors: u64, unanswered: u64) -> Self {
        Self {
            begun: calls,
            failed: errors.saturating_add(unanswered),
            unanswered,
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.begun = self.begun.saturating_add(other.begun);
        self.failed = self.failed.saturating_add(other.failed);
        self.unanswered = self.unanswered.saturating_add(other.unanswered);
    }

    /// A call may begin in one summary and fail in the next, so more can fail than begin.
    pub(super) fn calls(self) -> u64 {
        self.begun.max(self.failed)
    }

    /// The share of the calls that did not succeed, in 0..=1.
    pub(super) fn failed_share(self) -> f64 {
        self.failed as f64 / self.calls().max(1) as f64
    }
}

/// The last summaries of a caller about a service, oldest first: as few as hold [`SAMPLE_CALLS`]
/// calls.
#[derive(Debug, Clone, Default)]
pub(super) struct LastCalls(VecDeque<(Instant, Counts)>);

impl LastCalls {
    pub(super) fn push(&mut self, counts: Counts, now: Instant) {
        if counts.calls() == 0 {
            return;
        }
        self.0.push_back((now, counts));
        while self.is_enough_without_oldest() {
            self.0.pop_front();
        }
    }

    fn is_enough_without_oldest(&self) -> bool {
        // Each number is capped, so that the sum cannot overflow.
        let newer = self.0.iter().skip(1);
        let calls: u64 = newer
            .map(|(_, counts)| counts.calls().min(SAMPLE_CALLS))
            .sum();
        calls >= SAMPLE_CALLS
    }

    /// Adds up the newest summaries of several pairs until they hold [`SAMPLE_CALLS`] calls, or are
    /// a minute old.
    pub(super) fn sample(pairs: &[&Self], now: Instant) -> Counts {
        let mut summaries: Vec<_> = pairs
            .iter()
            .flat_map(|pair| &pair.0)
            .filter(|(at, _)| now < *at + RETENTION)
            .collect();
        summaries.sort_by_key(|(at, _)| *at);

        let mut sum = Counts::default();
        while sum.calls() < SAMPLE_CALLS
            && let Some((_, counts)) = summaries.pop()
        {
            sum.add(*counts);
        }
        sum
    }
}
