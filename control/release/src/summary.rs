//! Reads the rows of a traffic summary as evidence.

use callboard_proto::api::traffic::{BOUNDS_US, EndpointCalls, FailureCount, RouteCalls};
use callboard_proto::legacy_text::CallStatus;

use crate::evidence::{BadCalls, Calls, RouteSample, Side, Times};

/// How calls have ended, as far as a release tells the causes apart. A summary names the cause as a
/// text, in a form that all releases of the SDK share.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallEnd {
    HttpStatus(u16),
    GrpcStatus(u16),
    /// The process of the instance was not listening.
    Refused,
    /// The causes that have found no row of their own in the summary.
    Unlisted,
    OtherFailure,
}

impl CallEnd {
    fn of(row: &FailureCount) -> Self {
        match row.cause.as_str() {
            FailureCount::NO_CONNECTION | FailureCount::UNREACHABLE => Self::Refused,
            FailureCount::OTHER => Self::Unlisted,
            cause => match CallStatus::of_cause(cause) {
                Some(CallStatus::Http(status)) => Self::HttpStatus(status),
                Some(CallStatus::Grpc(status)) => Self::GrpcStatus(status),
                None => Self::OtherFailure,
            },
        }
    }

    /// Whether the response may be the right one. A balancer holds it against an endpoint only if
    /// its peers do not have it.
    fn is_doubtful(self) -> bool {
        match self {
            Self::HttpStatus(status) => status < 500,
            // All but UNKNOWN, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL, UNAVAILABLE and
            // DATA_LOSS.
            Self::GrpcStatus(status) => !matches!(status, 2 | 4 | 8 | 13..=15),
            // The causes without a row are mostly those that come last, which are the doubtful.
            Self::Unlisted => true,
            Self::Refused | Self::OtherFailure => false,
        }
    }
}

/// The calls to one instance.
pub(crate) fn side(row: &EndpointCalls) -> Side {
    let failed = row.errors.saturating_add(row.unanswered) as f64;
    let mut bad: Vec<_> = row.bad_calls.iter().map(named).collect();

    // Redirects have no rows, a full summary leaves rows out, and earlier releases send none.
    let listed: f64 = bad.iter().map(|row| row.calls).sum();
    let unlisted_failed = (failed - listed).max(0.0);
    let unlisted_doubtful = row.bad.unwrap_or(0) as f64 - listed - unlisted_failed;
    for (is_doubtful, calls) in [(false, unlisted_failed), (true, unlisted_doubtful)] {
        if calls > 0.0 {
            bad.push(BadCalls {
                is_doubtful,
                calls,
                ..BadCalls::default()
            });
        }
    }

    // A call may begin in one summary and end in the next.
    let all = (row.calls as f64).max(bad.iter().map(|row| row.calls).sum());
    let times = row.typical_us.map_or_else(Times::default, |micros| {
        Times::new(all - failed, milliseconds(micros.into()))
    });
    Side {
        calls: Calls { all, failed, times },
        bad,
    }
}

/// The calls to a route, with the bounds that the buckets of its histogram put on their times.
pub(crate) fn route_sample(row: &RouteCalls) -> RouteSample {
    let mut sample = RouteSample {
        calls: row.calls as f64,
        ..RouteSample::default()
    };
    for (bucket, count) in row.durations.iter().enumerate() {
        let lower = bucket.checked_sub(1).map_or(0, |below| BOUNDS_US[below]);
        let upper = BOUNDS_US.get(bucket).copied().unwrap_or(2 * lower);
        let count = *count as f64;
        sample.at_least.add(Times::new(count, milliseconds(lower)));
        sample.at_most.add(Times::new(count, milliseconds(upper)));
    }
    sample
}

/// Whether the process of the instance was not listening.
pub(crate) fn was_refused(row: &EndpointCalls) -> bool {
    let mut ends = row.bad_calls.iter().map(CallEnd::of);
    ends.any(|end| end == CallEnd::Refused)
}

fn named(row: &FailureCount) -> BadCalls {
    BadCalls {
        route: row.route.clone(),
        cause: row.cause.clone(),
        is_doubtful: CallEnd::of(row).is_doubtful(),
        calls: row.calls as f64,
    }
}

/// Never 0, which has no logarithm.
fn milliseconds(micros: u64) -> f64 {
    micros.max(1) as f64 / 1000.0
}
