//! The calls of some time by their outcome: the unit of the history.

use callboard_proto::api::traffic::{EndpointCalls, FailureCount, RouteCalls, ServiceCalls};
use callboard_proto::good_calls::{Comparison, Outcomes, Share, Usual};
use callboard_proto::text_facts::CallStatus;

use super::counts::Counts;

/// Numbers of calls.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    /// Those that have ended. This and the next three are what figures show.
    pub(super) calls: f32,
    pub(super) failed: f32,
    /// The failed ones without a response.
    pub(super) unanswered: f32,
    /// Those with a status of 4xx that are not counted as failed.
    pub(super) rejected: f32,
    /// The failed attempts that a retry has followed. Not part of `calls`.
    pub(super) retried: f32,

    /// The calls that could have been good. The next three are those of them that were not.
    pub(super) wanted: f32,
    /// The failures on routes that have worked.
    pub(super) broken: f32,
    /// The responses after the bound of their route.
    pub(super) late: f32,
    /// Those that began in a period in which none ended. Not part of `calls`.
    pub(super) hanging: f32,
    /// How many of the wanted calls would usually be late or cancelled.
    pub(super) expected: f32,
    /// The late ones that took twice the bound.
    pub(super) very_late: f32,
    /// The broken ones whose status may be right, and only differs from that of other instances.
    pub(super) doubtful: f32,
    /// The failures on routes that have never worked. No caller has lost them.
    pub(super) unproven: f32,

    /// As in [`Outcomes`].
    pub(super) served: f32,
    pub(super) turned_away: f32,
    /// The summaries in which raw connections have waited unusually, and none got a byte.
    pub(super) silences: f32,
    /// The timed responses, and the sum of the logarithms of their milliseconds.
    pub(super) timed: f32,
    pub(super) logarithms: f32,
    /// The same sum for the factors by which they were slower than usual.
    pub(super) slowdown: f32,
    /// For an instance, the plain sum of those milliseconds.
    pub(super) total_ms: f32,
}

impl Tally {
    /// Only what figures show.
    pub(super) fn of_counts(counts: Counts) -> Tally {
        Tally {
            calls: counts.calls() as f32,
            failed: counts.failed as f32,
            unanswered: counts.unanswered as f32,
            ..Tally::default()
        }
    }

    /// Judges the calls to a route by what is usual for it. `calls` are the outcomes of `row`.
    pub(super) fn of_route(
        row: &RouteCalls,
        calls: &Outcomes,
        service: &ServiceCalls,
        usual: &Usual,
        has_worked: bool,
    ) -> Tally {
        let mut tally = Tally::of_counts(Counts::new(row.calls, row.errors, row.unanswered));
        tally.rejected = row.forbidden as f32 + row.not_found as f32 + row.invalid as f32;
        tally.served = calls.served as f32;
        tally.turned_away = calls.turned_away as f32;

        let failed = (tally.failed - repeated(service, &row.route)).max(0.0);
        if has_worked {
            tally.broken = failed;
            tally.doubtful = doubtful(service, &row.route).min(failed);
        } else {
            tally.unproven = failed;
        }
        tally.wanted = row.good() as f32 + tally.broken;

        if let Some(times) = usual.times() {
            tally.late = calls.times.above(times.bound_ms) as f32;
            tally.very_late = calls.times.above(2.0 * times.bound_ms) as f32;
            tally.expected = tally.wanted * times.late_share as f32;
        }
        if let Some(typical_us) = row.typical_us {
            tally.time(row.good() as f32, typical_us as f32 / 1000.0, usual);
        }
        tally
    }

    pub(super) fn time(&mut self, responses: f32, typical_ms: f32, usual: &Usual) {
        let logarithm = typical_ms.max(0.001).ln();
        self.timed += responses;
        self.logarithms += responses * logarithm;
        if let Some(times) = usual.times() {
            self.slowdown += responses * (logarithm - times.typical_ms.ln() as f32);
        }
    }

    pub(super) fn add(&mut self, other: &Tally) {
        self.calls += other.calls;
        self.failed += other.failed;
        self.unanswered += other.unanswered;
        self.rejected += other.rejected;
        self.retried += other.retried;
        self.wanted += other.wanted;
        self.broken += other.broken;
        self.late += other.late;
        self.hanging += other.hanging;
        self.expected += other.expected;
        self.very_late += other.very_late;
        self.doubtful += other.doubtful;
        self.unproven += other.unproven;
        self.served += other.served;
        self.turned_away += other.turned_away;
        self.silences += other.silences;
        self.timed += other.timed;
        self.logarithms += other.logarithms;
        self.slowdown += other.slowdown;
        self.total_ms += other.total_ms;
    }

    /// The wanted calls that were not good.
    pub(super) fn lost(&self) -> f32 {
        self.broken + self.late + self.hanging
    }

    /// Compares `bad` ones among the wanted calls with what is usual.
    pub(super) fn compare(&self, bad: f32, tolerance: f64) -> Comparison {
        let usual = Share::new(self.expected, self.wanted).rate();
        Comparison::new(Share::new(bad, self.wanted), usual, tolerance)
    }

    /// The geometric mean of the responses, and what it usually is.
    pub(super) fn typical_ms(&self) -> (f32, f32) {
        let mean = |sum: f32| (sum / self.timed.max(1.0)).exp();
        (mean(self.logarithms), mean(self.logarithms - self.slowdown))
    }

    pub(super) fn counts(&self) -> Counts {
        Counts::new(
            self.calls as u64,
            (self.failed - self.unanswered) as u64,
            self.unanswered as u64,
        )
    }
}

/// An attempt that gets no connection is repeated at another instance while one is healthy. A client
/// that reports no retries counts it as a call, which its application has not lost.
fn repeated(service: &ServiceCalls, route: &str) -> f32 {
    let mut endpoints = service.endpoints.iter();
    let is_healthy = |at: &EndpointCalls| at.calls > 0 && at.errors == 0 && at.unanswered == 0;
    if service.retried.is_empty() && service.errors > 0 && endpoints.any(is_healthy) {
        failures(service, route, |cause| cause == FailureCount::NO_CONNECTION)
    } else {
        0.0
    }
}

fn doubtful(service: &ServiceCalls, route: &str) -> f32 {
    failures(service, route, |cause| {
        CallStatus::of_cause(cause).is_some_and(CallStatus::is_doubtful)
    })
}

/// The failures of some causes on a route. Without rows of routes, the empty one has all.
fn failures(service: &ServiceCalls, route: &str, is_counted: impl Fn(&str) -> bool) -> f32 {
    let rows = service.failures.iter();
    rows.filter(|row| (row.route == route || service.routes.is_empty()) && is_counted(&row.cause))
        .map(|row| row.calls as f32)
        .sum()
}
