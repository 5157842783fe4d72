//! The hosts whose SDKs and sidecars report that their clocks are wrong.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::TrafficTable;

/// The maximum number of rows in a report.
const CLOCKS_MAX: usize = 100;

/// A host whose clock differs from that of its control node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedClock {
    /// The service that reports it.
    pub caller: String,
    /// The name of the host; empty if it is unknown.
    pub host: String,
    /// By how many seconds it is ahead; negative if it is behind.
    pub ahead_seconds: i64,
}

/// Lists each host once for each of its services that is readable.
pub(super) fn wrong_clocks(
    table: &TrafficTable,
    may_read: impl Fn(&str) -> bool,
) -> Vec<ReportedClock> {
    let summaries = table.summaries.values().map(|stored| &stored.summary);
    let by_host: BTreeMap<(&str, &str), i64> = summaries
        .filter_map(|summary| Some((summary.caller.as_str(), summary.clock.as_ref()?)))
        .filter(|(caller, _)| may_read(caller))
        .map(|(caller, clock)| ((clock.host.as_str(), caller), clock.ahead_seconds))
        .collect();

    let rows = by_host.into_iter().take(CLOCKS_MAX);
    rows.map(|((host, caller), ahead_seconds)| ReportedClock {
        caller: caller.to_owned(),
        host: host.to_owned(),
        ahead_seconds,
    })
    .collect()
}
