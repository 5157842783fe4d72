//! Adds the calls to a service up by route, in a bounded number of rows.

use std::collections::{BTreeMap, HashMap};

use callboard_proto::api::traffic::{BOUNDS_US, RouteCalls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sums::{Histogram, Rates, rounded};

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
    /// The median time to the response headers, in milliseconds; null if no call was timed.
    pub p50_ms: Option<f64>,
    /// The 99th percentile.
    pub p99_ms: Option<f64>,
}

/// The routes of several summaries, each with the seconds of its period, by name.
pub(super) fn figures(summaries: &[(f64, &[RouteCalls])]) -> Vec<RouteFigures> {
    let mut sums: BTreeMap<&str, (Rates, Histogram)> = most_important(summaries)
        .map(|route| (route, Default::default()))
        .collect();

    for &(seconds, routes) in summaries {
        for row in routes {
            let has_row = sums.contains_key(row.route.as_str());
            let name = if has_row { row.route.as_str() } else { "" };
            let (rates, durations) = sums.entry(name).or_default();
            rates.add(row.calls, row.errors, row.unanswered, seconds);
            durations.add(&row.durations, seconds);
        }
    }

    sums.into_iter()
        .map(|(route, (rates, durations))| RouteFigures {
            route: route.to_owned(),
            rate: rounded(rates.calls),
            error_share: rates.error_share(),
            unanswered_share: rates.unanswered_share(),
            p50_ms: durations.quantile(0.5),
            p99_ms: durations.quantile(0.99),
        })
        .collect()
}

/// The routes with the most failures, and then those at which callers wait longest in all.
fn most_important<'a>(summaries: &[(f64, &'a [RouteCalls])]) -> impl Iterator<Item = &'a str> {
    let mut weights = HashMap::<&str, (u64, u64)>::new();
    for row in summaries.iter().flat_map(|(_, routes)| *routes) {
        let (failed, waited_us) = weights.entry(&row.route).or_default();
        *failed = failed.saturating_add(row.errors.saturating_add(row.unanswered));
        *waited_us = waited_us.saturating_add(total_wait_us(row));
    }
    weights.remove("");

    // The name decides between equals, so that the rows do not change from read to read.
    let mut ranked: Vec<_> = weights
        .into_iter()
        .map(|(route, weight)| (std::cmp::Reverse(weight), route))
        .collect();
    if ranked.len() > ROUTE_ROWS_MAX {
        ranked.select_nth_unstable(ROUTE_ROWS_MAX);
        ranked.truncate(ROUTE_ROWS_MAX);
    }
    ranked.into_iter().map(|(_, route)| route)
}

/// An upper estimate. A call that was not timed counts one microsecond.
fn total_wait_us(row: &RouteCalls) -> u64 {
    let above_all = 2 * BOUNDS_US[BOUNDS_US.len() - 1];
    let bounds = BOUNDS_US.into_iter().chain([above_all]);
    bounds
        .zip(row.durations)
        .map(|(bound_us, count)| bound_us.saturating_mul(count))
        .fold(row.calls, u64::saturating_add)
}
