//! Says what the new version does worse, with the numbers.

use std::collections::BTreeMap;

use callboard_proto::good_calls::Share;

use super::finding::Fault;
use super::gauge::{Gauge, Reference, Test};
use crate::evidence::{BothVersions, Times, Window};
use crate::release::Cause;

/// The number of changed routes that a fault names.
const NAMED_ROUTES: usize = 4;

/// `windows` are those since the fault began, and `new` has its calls.
pub(super) fn describe(test: Test<'_>, windows: &[&Window], new: Share) -> Fault {
    let Reference {
        evidence, earlier, ..
    } = test.reference;
    let (old, before) = match earlier {
        Some(_) => (test.of_reference(windows[0]), "old before"),
        None => (
            Share::sum(windows.iter().map(|it| test.of_reference(it))),
            "old",
        ),
    };
    let counts = format!(
        "new: {:.0} of {:.0} calls; {before}: {:.0} of {:.0}",
        new.bad, new.all, old.bad, old.all
    );

    // The test of a route with most of the calls finds much the same as that of all routes, and
    // chance decides which of them is certain first.
    let minor_route = test.route.filter(|route| evidence.share_of(route) < 0.5);
    if test.gauge.is_of_time() {
        let on_route = minor_route.map_or_else(String::new, |route| format!(" on {route}"));
        let text = match typical_ms(test, windows) {
            Some([old_ms, new_ms]) if new.rate() > 0.5 => format!(
                "is slower{on_route} (new: {new_ms:.1} ms in {:.0} calls; {before}: {old_ms:.1} ms)",
                new.all
            ),
            _ => format!("responds late to some calls{on_route} ({counts})"),
        };
        return Fault {
            changed: minor_route.map(str::to_owned).into_iter().collect(),
            ..Fault::new(Cause::Latency, text)
        };
    }

    let excess = excess_by_cause(test, windows);
    let mostly = match excess.first() {
        Some((row, _)) if row.route.is_empty() => format!(", mostly with {}", row.cause),
        Some((row, _)) if minor_route.is_some() => format!(", with {} on {}", row.cause, row.route),
        Some((row, _)) => format!(", mostly with {} on {}", row.cause, row.route),
        None => String::new(),
    };
    let (cause, text) = if minor_route.is_some() {
        (Cause::Route, format!("fails on a route{mostly} ({counts})"))
    } else if test.gauge == Gauge::FailedOrDoubtful || earlier.is_some() {
        (
            Cause::Errors,
            format!("fails more often ({counts}){mostly}"),
        )
    } else {
        let calls = BothVersions::of(windows.iter().copied());
        (Cause::Errors, format!("fails more often ({calls}){mostly}"))
    };
    Fault {
        changed: changed_routes(&excess),
        ..Fault::new(cause, text)
    }
}

/// The typical times of the old and the new version. Both have the same weight for each route.
pub(super) fn typical_ms(test: Test<'_>, windows: &[&Window]) -> Option<[f64; 2]> {
    let mut sums = [Times::default(); 2];
    for (old, new) in windows.iter().flat_map(|window| test.paired_times(window)) {
        for (sum, times) in sums.iter_mut().zip([old, new]) {
            sum.add(Times::new(new.calls(), times.typical_ms()?));
        }
    }
    Some([sums[0].typical_ms()?, sums[1].typical_ms()?])
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Row<'a> {
    cause: &'a str,
    route: &'a str,
    is_doubtful: bool,
}

/// The bad calls that the new version has in excess of the old one, the most frequent first.
fn excess_by_cause<'a>(test: Test<'a>, windows: &[&'a Window]) -> Vec<(Row<'a>, f64)> {
    let mut excess = BTreeMap::<Row<'_>, f64>::new();
    for window in windows {
        let old = test.reference.old_in(window);
        let old_weight = window.new.calls.all / old.calls.all.max(1.0);
        for (side, weight) in [(&window.new, 1.0), (old, -old_weight)] {
            let rows = side
                .bad
                .iter()
                .filter(|it| test.is_bad(it) && test.has_route(&it.route));
            for bad in rows.filter(|it| !it.cause.is_empty()) {
                let row = Row {
                    cause: &bad.cause,
                    route: &bad.route,
                    is_doubtful: bad.is_doubtful,
                };
                *excess.entry(row).or_default() += weight * bad.calls;
            }
        }
    }

    let mut rows: Vec<_> = excess
        .into_iter()
        .filter(|(_, calls)| *calls > 0.0)
        .collect();
    rows.sort_by(|one, other| other.1.total_cmp(&one.1));
    rows
}

/// The routes whose doubtful calls make much of the excess.
fn changed_routes(excess: &[(Row<'_>, f64)]) -> Vec<String> {
    let calls_min = excess.first().map_or(0.0, |(_, calls)| calls / 4.0);
    let mut routes = Vec::new();
    for (row, _) in excess.iter().take_while(|(_, calls)| *calls >= calls_min) {
        if row.is_doubtful && !routes.iter().any(|known| known == row.route) {
            routes.push(row.route.to_owned());
        }
    }
    routes.truncate(NAMED_ROUTES);
    routes
}
