//! The leader's memory and CPU time while 1,000 instances report their calls, with routes that
//! never repeat, and one console is open.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use callboard_proto::api::traffic::{INTERVAL_MS, ROUTES_MAX, SAMPLES_MAX};
use callboard_tests::usage::{cpu, resident};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::Effort;
use crate::client::Connection;
use crate::node::{Node, PROGRAM, released};
use crate::table::{Aim, Table};

const INSTANCES: usize = 1_000;
const SERVICES: usize = 50;
/// The intervals before the first round, in which the leader's tables fill.
const WARM_UP: usize = 4;
/// The intervals in a round.
const ROUND: usize = 4;
/// The console reads after this many summaries, which is every two seconds.
const READ_EVERY: usize = 400;

/// The figures of each round.
#[derive(Default)]
struct Costs {
    cpu_percent: Vec<f64>,
    added_mb: Vec<f64>,
}

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    for (name, is_detailed) in [("callers' totals", false), ("endless routes", true)] {
        let earlier = match released() {
            Some(program) => costs(&program, effort, is_detailed).await?,
            None => Costs::default(),
        };
        let ours = costs(Path::new(PROGRAM), effort, is_detailed).await?;
        for (what, unit, ours, earlier) in [
            ("CPU", "% of a core", ours.cpu_percent, &earlier.cpu_percent),
            ("added memory", "MB", ours.added_mb, &earlier.added_mb),
        ] {
            let name = format!("1,000 reporting instances, {name}: {what}");
            table.beside(name, unit, ours, earlier.clone(), Aim::None);
        }
    }
    Ok(())
}

async fn costs(program: &Path, effort: Effort, is_detailed: bool) -> Result<Costs> {
    let node = Node::start_program(program).await?;
    let mut connection = Connection::open(node.http).await?;
    let idle = resident(node.pid())?.all;
    let mut sent = 0;
    send(&mut connection, &mut sent, WARM_UP, is_detailed).await?;

    let mut costs = Costs::default();
    for _ in 0..effort.rounds {
        let begun = Instant::now();
        let before = cpu(node.pid())?;
        send(&mut connection, &mut sent, ROUND, is_detailed).await?;

        let used = cpu(node.pid())? - before;
        let added = resident(node.pid())?.all.saturating_sub(idle);
        costs
            .cpu_percent
            .push(100.0 * used.div_duration_f64(begun.elapsed()));
        costs.added_mb.push(added as f64 / 1e6);
    }
    Ok(costs)
}

/// Sends the summaries of some intervals, at the pace of real processes.
async fn send(
    connection: &mut Connection,
    sent: &mut usize,
    intervals: usize,
    is_detailed: bool,
) -> Result<()> {
    let pause = Duration::from_millis(INTERVAL_MS.into()) / INSTANCES as u32;
    let mut pace = tokio::time::interval(pause);
    let mut receipt = Value::Null;
    for _ in 0..intervals * INSTANCES {
        pace.tick().await;
        // A process sends a leader only the fields that it knows.
        let is_detailed = is_detailed && receipt["Detailed"] == true;
        let body = summary(*sent, is_detailed, receipt["Diagnoses"] == true).to_string();
        let reply = connection.put("/v1/traffic", &body).await?;
        receipt = serde_json::from_slice(reply.body)?;
        ensure!(receipt["Stored"] == true, "a summary was not stored");

        *sent += 1;
        if sent.is_multiple_of(READ_EVERY) {
            for path in ["/v1/traffic", "/v1/traffic?service=s0"] {
                ensure!(connection.get(path).await?.status == 200, "{path} failed");
            }
        }
    }
    Ok(())
}

/// An instance calls ten instances of the next service, and serves calls from outside.
fn summary(number: usize, is_detailed: bool, has_latencies: bool) -> Value {
    let instance = number % INSTANCES;
    let next = (instance + 1) % SERVICES;
    let mut made = calls((0..10).map(|at| next + at * SERVICES).collect());
    let mut summary = json!({
        "Caller": format!("s{}", instance % SERVICES),
        "Process": instance.to_string(),
        "PeriodMs": INTERVAL_MS,
    });

    if is_detailed {
        let mut served = calls(vec![instance]);
        add_details(&mut made, 2 * number, has_latencies);
        add_details(&mut served, 2 * number + 1, has_latencies);
        made["Marked"] = json!(true);
        summary["Served"] = json!([{"Calls": served}]);
    }
    summary["Services"] = json!([made]);
    summary
}

/// Calls to some instances of one service.
fn calls(instances: Vec<usize>) -> Value {
    let service = format!("s{}", instances[0] % SERVICES);
    let each = 240 / instances.len();
    let endpoints: Vec<Value> = instances
        .into_iter()
        .map(|at| json!({"ID": format!("i{at}"), "Node": format!("n{}", at / 10), "Calls": each, "LatencyUs": 4000}))
        .collect();
    json!({"Service": service, "Calls": 240, "Durations": durations(240), "Endpoints": endpoints})
}

/// Adds as many routes and samples as two rows may have. No other `row` has these routes.
fn add_details(calls: &mut Value, row: usize, has_latencies: bool) {
    let route = |at: usize| format!("GET /catalog/shelf-{row}/item-{at}");
    let routes = (0..ROUTES_MAX).map(|at| {
        let mut calls = json!({"Route": route(at), "Calls": 10, "Durations": durations(10)});
        if has_latencies {
            calls["Latencies"] = json!([[61, 2], [63, 5], [64, 2], [66, 1]]);
            calls["TypicalUs"] = json!(4000);
        }
        calls
    });
    let instance = calls["Endpoints"][0].clone();
    let samples = (0..SAMPLES_MAX / 2).map(|at| {
        json!({
            "ID": instance["ID"],
            "Node": instance["Node"],
            "Route": route(at),
            "Cause": at.is_multiple_of(2).then_some("timeout"),
            "DurationUs": row + at,
            "TraceID": format!("{row:032x}"),
        })
    });
    calls["Routes"] = routes.collect();
    calls["Samples"] = samples.collect();
}

fn durations(calls: u64) -> [u64; 16] {
    let mut durations = [0; 16];
    durations[3] = calls;
    durations
}
