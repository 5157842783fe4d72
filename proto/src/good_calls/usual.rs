//! What a route usually gives: its times, and how many of its calls are turned away.
//!
//! Calls are learned in batches. A batch that is worse than usual is left out, so an incident does
//! not become usual. The leader learns for all processes of a caller together. Each process learns
//! too, and tells a leader that knows less, as after an election.

use crate::api::traffic::{RouteCalls, UsualCalls};

use super::comparison::{Comparison, LIKELY, Share};
use super::histogram::Histogram;

/// The calls that tell what is usual.
pub const USUAL_CALLS: f64 = 20.0;
/// The share of a service's calls that may be bad without a reason.
pub const TOLERANCE: f64 = 0.01;
/// The share of the responses that are not slow.
const NOT_SLOW: f64 = 0.95;
/// A response is late after twice the time of a slow one, and these milliseconds.
pub const BOUND_MS: f64 = 100.0;
/// The share of the wanted responses that may be missing while others are turned away.
const REPLACED_MAX: f64 = 1.0 / 3.0;
/// The seconds of calls that are remembered. Twice as long, and even worse calls become usual.
const MEMORY_S: f64 = 1800.0;

/// The calls to a route that did not fail.
#[derive(Debug, Clone, Default)]
pub struct Outcomes {
    /// Of the responses below status 400.
    pub times: Histogram,
    /// Those of them that are no temporary redirects.
    pub served: f64,
    /// The temporary redirects, and the responses with a status of 4xx.
    pub turned_away: f64,
    /// The calls on which their callers have given up.
    pub cancelled: f64,
}

/// How long the responses of a route usually take, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct UsualTimes {
    /// Their geometric mean.
    pub typical_ms: f64,
    /// Their 95th percentile.
    pub slow_ms: f64,
    /// The time after which a response is late.
    pub bound_ms: f64,
    /// The share of the calls that are late or cancelled anyway.
    pub late_share: f64,
}

/// The memory of one route.
#[derive(Debug, Clone, Default)]
pub struct Usual {
    learned: Outcomes,
    learned_s: f64,
    times: Option<UsualTimes>,
    /// The calls that are yet to be learned or left out.
    batch: Outcomes,
    batch_s: f64,
    /// For how long all batches have been left out.
    worse_s: f64,
}

impl Outcomes {
    /// Reads a row of a summary.
    #[must_use]
    pub fn of(row: &RouteCalls) -> Self {
        let redirected = row.redirected.min(row.good()) as f64;
        let rejected = row.forbidden as f64 + row.not_found as f64 + row.invalid as f64;
        Self {
            times: Histogram::of_successes(row),
            served: row.good() as f64 - redirected,
            turned_away: redirected + rejected,
            cancelled: row.cancelled.min(row.unanswered) as f64,
        }
    }

    /// Returns none for too few responses.
    #[must_use]
    pub fn usual_times(&self) -> Option<UsualTimes> {
        let slow_ms = self.times.quantile(NOT_SLOW)?;
        let bound_ms = 2.0 * slow_ms + BOUND_MS;

        // One more of each, because a few calls cannot show that none is ever late.
        let late = self.late(bound_ms);
        (self.times.calls() >= USUAL_CALLS).then_some(UsualTimes {
            typical_ms: self.times.typical_ms()?,
            slow_ms,
            bound_ms,
            late_share: (late.bad + 1.0) / (late.all + 1.0),
        })
    }

    fn late(&self, bound_ms: f64) -> Share {
        Share::new(
            self.times.above(bound_ms) + self.cancelled,
            self.times.calls() + self.cancelled,
        )
    }

    fn calls(&self) -> f64 {
        self.served + self.turned_away + self.cancelled
    }

    fn add(&mut self, other: &Self) {
        self.times.add(&other.times);
        self.served += other.served;
        self.turned_away += other.turned_away;
        self.cancelled += other.cancelled;
    }

    fn scale(&mut self, factor: f64) {
        self.times.scale(factor);
        self.served *= factor;
        self.turned_away *= factor;
        self.cancelled *= factor;
    }
}

impl Usual {
    /// Returns none until the route has had enough responses.
    #[must_use]
    pub fn times(&self) -> Option<UsualTimes> {
        self.times
    }

    /// The responses below status 400 that are remembered.
    #[must_use]
    pub fn successes(&self) -> f64 {
        let of = |calls: &Outcomes| calls.served.max(calls.times.calls());
        of(&self.learned) + of(&self.batch)
    }

    /// The remembered calls that were turned away.
    #[must_use]
    pub fn turned_away(&self) -> Share {
        Share::new(self.learned.turned_away, self.learned.calls())
    }

    /// Compares the calls of some seconds with the usual rates: how many were turned away in the
    /// place of served ones. A scanner adds calls of its own, and takes none away.
    #[must_use]
    pub fn replaced(&self, served: f64, turned_away: f64, seconds: f64) -> Comparison {
        if self.learned.served < USUAL_CALLS {
            return Comparison::default();
        }
        let part = seconds / self.learned_s.max(1.0);
        let missing = part * self.learned.served - served;
        let added = turned_away - part * self.learned.turned_away;

        // It is negative where chance has brought more than usual, which makes up for other times.
        let bad = missing.min(added);
        Comparison::at_most(Share::new(bad, served + bad.max(0.0)), REPLACED_MAX)
    }

    /// Takes further calls.
    pub fn add(&mut self, calls: &Outcomes) {
        self.batch.add(calls);
    }

    /// Lets the seconds of the added calls pass, and learns from them unless they are worse.
    pub fn pass(&mut self, seconds: f64) {
        self.batch_s += seconds;
        if self.learned.calls() < USUAL_CALLS {
            return self.learn();
        }
        if self.batch.calls() < USUAL_CALLS {
            return;
        }

        // A batch in doubt grows until it is clearly worse, or far outweighs what was learned.
        let comparisons = self.compare_batch();
        if comparisons.iter().any(|it| it.score() >= LIKELY) {
            self.leave_out();
        } else if !comparisons.iter().any(Comparison::is_exceeded)
            || self.batch.calls() > 4.0 * self.learned.calls()
        {
            self.learn();
        }
    }

    /// What a summary tells the leader; none before the first calls are learned.
    #[must_use]
    pub fn told(&self) -> Option<UsualCalls> {
        let told = UsualCalls {
            latencies: self.learned.times.coarse_buckets(),
            served: self.learned.served.round() as u64,
            turned_away: self.learned.turned_away.round() as u64,
            cancelled: self.learned.cancelled.round() as u64,
            seconds: self.learned_s.round() as u64,
        };
        (self.learned.calls() > 0.0).then_some(told)
    }

    /// Takes over what a process has learned, if that rests on far more calls.
    pub fn adopt(&mut self, told: &UsualCalls) {
        let mut calls = Outcomes {
            times: Histogram::default(),
            served: told.served as f64,
            turned_away: told.turned_away as f64,
            cancelled: told.cancelled as f64,
        };
        if calls.calls() <= 2.0 * self.learned.calls() {
            return;
        }

        calls.times.add_buckets(&told.latencies);
        self.times = calls.usual_times();
        self.learned = calls;
        self.learned_s = told.seconds as f64;
    }

    /// The memory that it has allocated, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.learned.times.size() + self.batch.times.size()
    }

    fn compare_batch(&self) -> [Comparison; 2] {
        let late = self.times.map(|usual| {
            let late = self.batch.late(usual.bound_ms);
            Comparison::new(late, usual.late_share, TOLERANCE).known_from(self.learned.calls())
        });
        let replaced = self.replaced(self.batch.served, self.batch.turned_away, self.batch_s);
        [late.unwrap_or_default(), replaced]
    }

    fn leave_out(&mut self) {
        self.batch = Outcomes::default();
        self.worse_s += std::mem::take(&mut self.batch_s);
        if self.worse_s >= 2.0 * MEMORY_S {
            *self = Self::default();
        }
    }

    fn learn(&mut self) {
        self.learned.add(&std::mem::take(&mut self.batch));
        self.learned_s += std::mem::take(&mut self.batch_s);
        self.worse_s = 0.0;

        // Older calls fade, but a rare route keeps enough of them.
        let kept = (MEMORY_S / self.learned_s).max(10.0 * USUAL_CALLS / self.learned.calls());
        if kept < 1.0 {
            self.learned.scale(kept);
            self.learned_s *= kept;
        }
        self.times = self.learned.usual_times();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets periods of 5 s pass, each with 60 responses of one time. Returns the bound after them.
    fn bound_after(usual: &mut Usual, periods: u32, ms: u32) -> f64 {
        let row = RouteCalls {
            calls: 60,
            typical_us: Some(1000 * ms),
            ..RouteCalls::default()
        };
        for _ in 0..periods {
            usual.add(&Outcomes::of(&row));
            usual.pass(5.0);
        }
        usual.times().unwrap().bound_ms
    }

    #[test]
    fn an_incident_becomes_usual_only_after_an_hour() {
        let mut usual = Usual::default();
        let bound = bound_after(&mut usual, 1, 400);
        assert!((850.0..1000.0).contains(&bound), "{bound}");

        assert!((bound_after(&mut usual, 719, 1200) - bound).abs() < 1.0);
        assert!(bound_after(&mut usual, 2, 1200) > 2400.0);
    }

    #[test]
    fn a_change_within_the_bound_is_followed_in_both_directions() {
        let mut usual = Usual::default();
        bound_after(&mut usual, 1000, 400);
        assert!(bound_after(&mut usual, 60, 700) > 1400.0);
        assert!(bound_after(&mut usual, 2000, 10) < 130.0);
    }

    #[test]
    fn a_new_leader_takes_the_bound_from_a_process_that_knows_more() {
        let mut process = Usual::default();
        let bound = bound_after(&mut process, 10, 400);
        let mut leader = Usual::default();
        bound_after(&mut leader, 1, 30_000);

        leader.adopt(&process.told().unwrap());
        let ratio = bound_after(&mut leader, 10, 30_000) / bound;
        assert!((0.8..1.25).contains(&ratio), "{ratio}");
    }
}
