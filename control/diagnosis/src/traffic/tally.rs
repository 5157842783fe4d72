//! The calls of some time by their outcome: the unit of the history.

use callboard_proto::api::traffic::{FailureCount, RouteCalls, ServiceCalls};
use callboard_proto::legacy_text::CallStatus;

use super::counts::Counts;
use super::thresholds::SLOWER;

/// The good calls that tell what is usual.
pub(super) const USUAL_CALLS: f32 = 20.0;

/// Numbers of calls. They have fractions, because old calls fade.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    /// Those that have ended.
    pub(super) calls: f32,
    pub(super) failed: f32,
    /// The failed ones without a response.
    pub(super) unanswered: f32,
    /// The failed ones that got no connection, and went to a healthy instance instead.
    pub(super) repeated: f32,
    /// The failed ones whose status may be right, and only differs from that of other instances.
    pub(super) doubtful: f32,
    /// Those with a status of 4xx that are not counted as failed.
    pub(super) rejected: f32,
    /// The rejected ones with status 401 or 403.
    pub(super) forbidden: f32,
    /// Those that began in a period in which none ended. Not part of `calls`.
    pub(super) hanging: f32,
    /// The summaries in which raw connections have waited, and none got a byte.
    pub(super) silences: f32,
    /// The good responses, and the sum of the logarithms of their milliseconds.
    pub(super) timed: f32,
    pub(super) logarithms: f32,
}

impl Tally {
    pub(super) fn of_route(row: &RouteCalls, service: &ServiceCalls) -> Tally {
        let mut tally = Tally::of_counts(Counts::new(row.calls, row.errors, row.unanswered));
        tally.forbidden = row.forbidden as f32;
        tally.rejected = tally.forbidden + row.not_found as f32 + row.invalid as f32;
        tally.repeated = repeated(service, Some(&row.route)).min(tally.failed);
        tally.doubtful = doubtful(service, Some(&row.route)).min(tally.lost());
        if let Some(typical_us) = row.typical_us {
            tally.time(row.good() as f32, typical_us as f32);
        }
        tally
    }

    /// `routes` is the sum of the routes of the row.
    pub(super) fn of_service(row: &ServiceCalls, routes: &Tally) -> Tally {
        if row.waiting {
            return Tally {
                hanging: row.calls as f32,
                ..Tally::default()
            };
        }

        let counted = Tally::of_counts(Counts::new(row.calls, row.errors, row.unanswered));
        let mut tally = Tally {
            calls: counted.calls,
            failed: counted.failed,
            unanswered: counted.unanswered,
            repeated: repeated(row, None).min(counted.failed),
            doubtful: doubtful(row, None),
            ..*routes
        };

        let raw = row.connections.unwrap_or_default();
        if raw.responses > 0 {
            tally.time(
                raw.responses as f32,
                raw.waited_us as f32 / raw.responses as f32,
            );
        } else if raw.received_bytes == 0 && (raw.waiting > 0 || raw.waited_us > 0) {
            tally.silences = 1.0;
        }
        tally
    }

    fn of_counts(counts: Counts) -> Tally {
        Tally {
            calls: counts.calls() as f32,
            failed: counts.failed as f32,
            unanswered: counts.unanswered as f32,
            ..Tally::default()
        }
    }

    fn time(&mut self, responses: f32, typical_us: f32) {
        self.timed += responses;
        self.logarithms += responses * (typical_us.max(1.0) / 1000.0).ln();
    }

    pub(super) fn add(&mut self, other: &Tally) {
        self.add_share(other, 1.0);
    }

    pub(super) fn add_share(&mut self, other: &Tally, share: f32) {
        self.calls += share * other.calls;
        self.failed += share * other.failed;
        self.unanswered += share * other.unanswered;
        self.repeated += share * other.repeated;
        self.doubtful += share * other.doubtful;
        self.rejected += share * other.rejected;
        self.forbidden += share * other.forbidden;
        self.hanging += share * other.hanging;
        self.silences += share * other.silences;
        self.timed += share * other.timed;
        self.logarithms += share * other.logarithms;
    }

    pub(super) fn good(&self) -> f32 {
        (self.calls - self.failed - self.rejected).max(0.0)
    }

    /// The failures that callers have probably suffered from.
    pub(super) fn lost(&self) -> f32 {
        self.failed - self.repeated
    }

    /// The geometric mean of the good responses, which a few slow ones do not distort.
    pub(super) fn typical_ms(&self) -> Option<f32> {
        (self.timed > 0.0).then(|| (self.logarithms / self.timed).exp())
    }

    /// Whether responses have become far slower than the `usual` ones, or no good one has come.
    pub(super) fn is_worse_than(&self, usual: &Tally) -> bool {
        match (self.typical_ms(), usual.typical_ms()) {
            _ if usual.timed < USUAL_CALLS => false,
            (Some(present_ms), Some(usual_ms)) => present_ms > SLOWER * usual_ms,
            _ => self.hanging + self.silences + self.rejected > 0.0,
        }
    }

    pub(super) fn counts(&self) -> Counts {
        Counts::new(
            self.calls as u64,
            (self.failed - self.unanswered) as u64,
            self.unanswered as u64,
        )
    }
}

/// An attempt that gets no connection is repeated at another instance, so no caller suffers from it
/// while one is healthy.
fn repeated(service: &ServiceCalls, route: Option<&str>) -> f32 {
    let unsent = service.failures.iter().filter(|row| {
        row.cause == FailureCount::NO_CONNECTION && route.is_none_or(|it| it == row.route)
    });
    let unsent: f32 = unsent.map(|row| row.calls as f32).sum();

    let mut endpoints = service.endpoints.iter();
    if unsent > 0.0 && endpoints.any(|at| at.calls > 0 && at.errors == 0 && at.unanswered == 0) {
        unsent
    } else {
        0.0
    }
}

fn doubtful(service: &ServiceCalls, route: Option<&str>) -> f32 {
    let rows = service.failures.iter().filter(|row| {
        route.is_none_or(|it| it == row.route)
            && CallStatus::of_cause(&row.cause).is_some_and(CallStatus::is_doubtful)
    });
    rows.map(|row| row.calls as f32).sum()
}
