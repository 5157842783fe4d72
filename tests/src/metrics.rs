//! Reads a page of metrics in Prometheus' text format.

use std::collections::BTreeSet;

/// The labels of a metric as the manual lists them, without the `le` of a histogram.
#[must_use]
pub fn labels(page: &str, metric: &str) -> String {
    let samples = page.lines().filter_map(|line| line.split_once('{'));
    let names: BTreeSet<String> = samples
        .filter(|(name, _)| matches!(name.strip_prefix(metric), Some("" | "_count")))
        .flat_map(|(_, pairs)| pairs.split("\","))
        .filter_map(|pair| Some(format!("`{}`", pair.split_once('=')?.0)))
        .collect();
    Vec::from_iter(names).join(", ")
}
