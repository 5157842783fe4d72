//! Reads the rows of a traffic summary as evidence.

use std::collections::BTreeMap;

use callboard_proto::api::traffic::{EndpointCalls, FailureCount, OVERDUE_MS, RouteCalls};
use callboard_proto::good_calls::{Histogram, Share, USUAL_CALLS};
use callboard_proto::text_facts::CallStatus;

use crate::evidence::{BadCalls, Calls, Evidence, RouteHistory, Side, Times};

/// Each redirect to a moved page is followed by a good call. More than this share means a loop.
const MOVES_MAX: f64 = 2.0 / 3.0;

/// The permanent redirects of pages among the calls to an instance.
pub(crate) fn moves(row: &EndpointCalls) -> Share {
    let moves = row.bad_calls.iter().filter(|it| is_move(it));
    Share {
        bad: moves.map(|it| it.calls as f64).sum(),
        all: row.calls as f64,
    }
}

/// The calls to an instance, in which the responses that a new version may change count as good.
pub(crate) fn without_intended(row: &EndpointCalls, evidence: &Evidence) -> EndpointCalls {
    let Evidence {
        changed,
        moves,
        routes,
        ..
    } = evidence;
    let is_loop = moves.bad > MOVES_MAX * moves.all.max(USUAL_CALLS);
    let is_intended = |it: &FailureCount| {
        is_doubtful(it) && changed.contains(&it.route) || is_move(it) && !is_loop
    };

    let mut row = row.clone();
    let intended = total(row.bad_calls.iter().filter(|it| is_intended(it)));
    if intended > 0 {
        // A balancer that has not learned of the release may have counted them as errors.
        row.bad_calls.retain(|it| !is_intended(it));
        let failed = total(row.bad_calls.iter().filter(|it| !is_doubtful(it)));
        row.errors = row
            .errors
            .saturating_sub(intended)
            .max(failed.saturating_sub(row.unanswered));
        row.bad = row.bad.map(|bad| bad.saturating_sub(intended));
        row.ejected = None;
    }

    for times in row.routes.iter_mut().filter(|it| it.overdue > 0) {
        // On a route that may take as long at the old version, an overdue call is only a slow one.
        let bound_ms = routes.get(&times.route).and_then(RouteHistory::bound_ms);
        if changed.contains(&times.route) || bound_ms > Some(OVERDUE_MS.into()) {
            times.overdue = 0;
        }
    }
    row
}

/// The calls to one instance. `routes` are those of all instances.
pub(crate) fn side(row: &EndpointCalls, routes: &[RouteCalls]) -> Side {
    let failed = row.errors.saturating_add(row.unanswered) as f64;
    let mut bad: Vec<_> = row.bad_calls.iter().map(named).collect();

    // A full summary leaves rows out.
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

    // An overdue call is doubtful, because it may be a long poll.
    for times in row.routes.iter().filter(|it| it.overdue > 0) {
        bad.push(BadCalls {
            route: times.route.clone(),
            cause: format!("no response for {} s", OVERDUE_MS / 1000),
            is_doubtful: true,
            calls: times.overdue as f64,
        });
    }

    // A call may begin in one summary and end in the next.
    let bad_calls = bad.iter().map(|row| row.calls).sum();
    let all = (row.calls as f64).max(bad_calls);
    let times = row.typical_us.map_or_else(Times::default, |micros| {
        Times::new(all - failed, milliseconds(micros.into()))
    });
    Side {
        calls: Calls { all, failed, times },
        bad,
        routes: successes(row, routes, all - bad_calls),
    }
}

/// The times of the successful calls to an instance, by route.
fn successes(
    row: &EndpointCalls,
    routes: &[RouteCalls],
    calls: f64,
) -> BTreeMap<String, Histogram> {
    let mut by_route = BTreeMap::new();
    for times in &row.routes {
        let mut histogram = Histogram::default();
        histogram.add_buckets(&times.latencies);
        if times.latencies.is_empty() {
            histogram = Histogram::of_typical(times.successes as f64, times.typical_us);
        }
        by_route.insert(times.route.clone(), histogram);
    }

    // An instance whose routes are not reported gets its part of each.
    if row.routes.is_empty() {
        let all: f64 = routes.iter().map(|it| it.good() as f64).sum();
        let parts = routes
            .iter()
            .map(|it| (it.route.clone(), it.good() as f64 / all));
        for (route, part) in parts.chain(routes.is_empty().then(|| (String::new(), 1.0))) {
            by_route.insert(route, Histogram::of_typical(part * calls, row.typical_us));
        }
    }
    by_route.retain(|_, times| times.calls() > 0.0);
    by_route
}

/// Whether the process of the instance was not listening.
pub(crate) fn was_refused(row: &EndpointCalls) -> bool {
    let mut causes = row.bad_calls.iter().map(|it| it.cause.as_str());
    causes.any(|cause| {
        matches!(
            cause,
            FailureCount::NO_CONNECTION | FailureCount::UNREACHABLE
        )
    })
}

pub(crate) fn is_doubtful(row: &FailureCount) -> bool {
    // The causes without a row are mostly those that come last, which are the doubtful.
    row.cause == FailureCount::OTHER
        || CallStatus::of_cause(&row.cause).is_some_and(CallStatus::is_doubtful)
}

fn is_move(row: &FailureCount) -> bool {
    // After status 301, a client turns a POST into a GET. A full table has rows without a route.
    let method = row.route.split(' ').next();
    match CallStatus::of_cause(&row.cause) {
        Some(CallStatus::Http(301)) => matches!(method, Some("GET" | "HEAD" | "")),
        status => status == Some(CallStatus::Http(308)),
    }
}

fn total<'a>(rows: impl Iterator<Item = &'a FailureCount>) -> u64 {
    rows.map(|row| row.calls).fold(0, u64::saturating_add)
}

fn named(row: &FailureCount) -> BadCalls {
    BadCalls {
        route: row.route.clone(),
        cause: row.cause.clone(),
        is_doubtful: is_doubtful(row),
        calls: row.calls as f64,
    }
}

/// Never 0, which has no logarithm.
fn milliseconds(micros: u64) -> f64 {
    micros.max(1) as f64 / 1000.0
}
