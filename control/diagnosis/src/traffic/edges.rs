//! What the edges report about their certificates and their settings.

use std::collections::BTreeSet;

use callboard_proto::api::traffic::EdgeState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::TrafficTable;

/// The maximum number of rows in a report.
const EDGES_MAX: usize = 100;

/// A sidecar that accepts requests from outside.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReportedEdge {
    /// The service under whose name it calls.
    pub caller: String,
    /// What it reports.
    pub state: EdgeState,
}

/// Lists the edges whose services are readable. Equal ones on one host are listed once.
pub(super) fn reported_edges(
    table: &TrafficTable,
    may_read: impl Fn(&str) -> bool,
) -> Vec<ReportedEdge> {
    let summaries = table.summaries.values().map(|stored| &stored.summary);
    let distinct: BTreeSet<(&str, &EdgeState)> = summaries
        .filter_map(|summary| Some((summary.caller.as_str(), summary.edge.as_ref()?)))
        .filter(|(caller, _)| may_read(caller))
        .collect();

    let rows = distinct.into_iter().take(EDGES_MAX);
    rows.map(|(caller, state)| ReportedEdge {
        caller: caller.to_owned(),
        state: state.clone(),
    })
    .collect()
}
