//! The CPU time of one change at the usual size and at ten times that, and the cost of a traffic
//! report on many names.

use std::path::Path;

use anyhow::Result;
use callboard_tests::change_cost::{Change, Scenario, traffic_summary};
use callboard_tests::http::Http;
use callboard_tests::usage::resident;

use crate::Effort;
use crate::node::{Node, PROGRAM};
use crate::table::{Aim, Table, median};

/// Each change with its name, the usual number of rows, and the changes in a round.
const CASES: [(Change, &str, usize, usize); 5] = [
    (Change::DrainedJob, "drained job on an agent", 90, 20),
    (Change::AgentCheck, "check on an agent", 100, 10),
    (
        Change::StreamedKey,
        "key under a streamed prefix",
        20_000,
        100,
    ),
    (Change::Intention, "intention", 500, 100),
    (Change::TrafficSummary, "traffic summary", 20, 100),
];
/// How many times as much a change may cost among ten times the rows.
const FACTOR_MAX: f64 = 1.5;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    for (change, name, usual, changes) in CASES {
        let mut scenario = Scenario::start(Path::new(PROGRAM), change);
        let [small, large]: [Vec<f64>; 2] = [usual, usual * 10].map(|rows| {
            scenario.grow_to(rows);
            (0..effort.rounds)
                .map(|_| scenario.cost(changes).as_secs_f64() * 1e6)
                .collect()
        });
        let aim = Aim::AtMost(median(&small) * FACTOR_MAX);
        table.beside(
            format!("{name}: {}, beside {usual}", usual * 10),
            "µs CPU",
            large,
            small,
            aim,
        );
    }
    let node = Node::start().await?;
    let http = Http::new(node.http);
    for number in 0..2_000 {
        _ = http.put_json("/v1/traffic", &traffic_summary(number));
    }
    let before = resident(node.pid())?.all;
    let length = http.get("/v1/traffic").ok().body.len();
    let added = resident(node.pid())?.peak.saturating_sub(before);
    table.add(
        "traffic report after 200,000 names: response",
        "MB",
        vec![length as f64 / 1e6],
        Aim::None,
    );
    table.add(
        "traffic report after 200,000 names: added memory",
        "MB",
        vec![added as f64 / 1e6],
        Aim::None,
    );
    Ok(())
}
