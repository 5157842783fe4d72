//! Reads the rows of a traffic summary as evidence.

use callboard_proto::api::traffic::{BOUNDS_US, EndpointCalls, FailureCount, RouteCalls};

use crate::evidence::{BadCalls, Calls, RouteSample, Side, Times};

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
    let causes = [FailureCount::NO_CONNECTION, FailureCount::UNREACHABLE];
    row.bad_calls
        .iter()
        .any(|bad| causes.contains(&bad.cause.as_str()))
}

fn named(row: &FailureCount) -> BadCalls {
    BadCalls {
        route: row.route.clone(),
        cause: row.cause.clone(),
        is_doubtful: is_doubtful(&row.cause),
        calls: row.calls as f64,
    }
}

/// Whether a balancer holds a cause against an endpoint only if its peers do not have it.
fn is_doubtful(cause: &str) -> bool {
    let number = |prefix| cause.strip_prefix(prefix)?.parse::<u16>().ok();
    match (number("status "), number("gRPC status ")) {
        (Some(status), _) => status < 500,
        (_, Some(status)) => !matches!(status, 2 | 4 | 8 | 13..=15),
        // The causes that found no row are mostly those that come last, which are the doubtful.
        (None, None) => cause == FailureCount::OTHER,
    }
}

/// Never 0, which has no logarithm.
fn milliseconds(micros: u64) -> f64 {
    micros.max(1) as f64 / 1000.0
}
