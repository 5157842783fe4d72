//! Adds the calls to a service up by route, in a bounded number of rows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::series::{Recent, Span};
use super::sums::rounded;
use super::symptom::CallsOf;

/// The maximum number of named routes in a report.
const ROUTE_ROWS_MAX: usize = 50;

/// Calls to one route of a service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RouteFigures {
    /// The method and the path without its values. Empty for all routes without a row of their
    /// own.
    pub route: String,
    /// Calls a second.
    pub rate: f64,
    /// The share of the calls that failed or got no response, in 0..=1.
    pub error_share: f64,
    /// The share of the calls that timed out or were cancelled; part of `ErrorShare`.
    pub unanswered_share: f64,
    /// The share of the calls with a status of 4xx; not part of `ErrorShare`.
    #[serde(default)]
    pub rejected_share: f64,
    /// The median time to the response headers, in milliseconds; null if no call was timed.
    pub p50_ms: Option<f64>,
    /// The 99th percentile.
    pub p99_ms: Option<f64>,
}

/// The routes of a span by name. Each of its calls stands for `rate_per_call` calls a second.
pub(super) fn figures(
    callers: &[CallsOf<'_>],
    span: &Span,
    rate_per_call: f64,
) -> Vec<RouteFigures> {
    let mut sums = BTreeMap::<&str, Recent>::new();
    let pairs = callers.iter().filter(|calls| calls.pair.has_requests);
    for (name, route) in pairs.flat_map(|calls| &calls.pair.routes) {
        sums.entry(name)
            .or_default()
            .add_series(&route.series, span);
    }

    // The routes with the most failures keep their rows, and then those with the longest wait in all.
    let mut others = sums.remove("").unwrap_or_default();
    let mut rows: Vec<_> = sums.into_iter().collect();
    rows.sort_by_cached_key(|(_, it)| {
        Reverse((
            it.tally.failed as u64,
            it.latencies.total_ms() as u64,
            it.tally.calls as u64,
        ))
    });
    for (_, recent) in rows.drain(ROUTE_ROWS_MAX.min(rows.len())..) {
        others.add(&recent);
    }
    rows.push(("", others));
    rows.retain(|(_, recent)| recent.tally.calls > 0.0);
    rows.sort_by_key(|(route, _)| *route);

    rows.into_iter()
        .map(|(route, recent)| RouteFigures {
            route: route.to_owned(),
            rate: rounded(f64::from(recent.tally.calls) * rate_per_call),
            error_share: recent.share(recent.tally.failed),
            unanswered_share: recent.share(recent.tally.unanswered),
            rejected_share: recent.share(recent.tally.rejected),
            p50_ms: recent.quantile_ms(0.5),
            p99_ms: recent.quantile_ms(0.99),
        })
        .collect()
}
