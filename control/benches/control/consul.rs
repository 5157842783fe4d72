//! The control node beside Consul, with the same requests: start, memory, reads, DNS, watchers and
//! durable writes. In every row, the column `beside` is Consul.
//!
//! Both are servers with a data directory and the same configuration file. Apart from addresses,
//! the log level and the update check, it changes one default: the connections of one client are
//! not limited to 200. Most of Consul's time to start is its default election timeout.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use callboard_tests::tools::CONSUL;
use callboard_tests::usage::{cpu, resident};

use crate::client::Connection;
use crate::needs::program;
use crate::node::{Node, PROGRAM};
use crate::reads::{Rounds, dnsperf, filled, wrk};
use crate::table::{Aim, Table};
use crate::{Effort, puts, watchers};

const WATCHERS: usize = 1000;
/// How many changes the watchers get in a round.
const CHANGES: usize = 5;
const WRITERS: [usize; 3] = [1, 16, 64];
/// The work of a start is over after this time.
const SETTLE: Duration = Duration::from_secs(2);

/// The rounds of one figure: those of the control node, and those of Consul.
pub(crate) type Figure = [Vec<f64>; 2];

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    program("wrk", "wrk")?;
    program("dnsperf", "dnsperf")?;
    let programs = programs()?;

    start_and_memory(table, effort, &programs).await?;

    let nodes = [filled(&programs[0]).await?, filled(&programs[1]).await?];
    reads(table, effort, &nodes).await?;
    dns(table, effort, &nodes).await?;
    watch(table, effort, &nodes).await?;
    drop(nodes);

    for size in [1, 3] {
        let clusters = [
            Node::cluster_of(&programs[0], size).await?,
            Node::cluster_of(&programs[1], size).await?,
        ];
        writes(table, effort, &clusters).await?;
    }
    Ok(())
}

/// Starts a control node and a server of Consul.
pub(crate) async fn start_both() -> Result<[Node; 2]> {
    let [ours, theirs] = programs()?;
    Ok([
        Node::start_program(&ours).await?,
        Node::start_program(&theirs).await?,
    ])
}

fn programs() -> Result<[PathBuf; 2]> {
    ensure!(
        CONSUL.is_installed(),
        "Consul is missing; run cargo verify install"
    );
    Ok([PathBuf::from(PROGRAM), CONSUL.program()])
}

fn add(table: &mut Table, name: &str, unit: &'static str, [ours, theirs]: Figure) {
    table.beside(format!("vs Consul: {name}"), unit, ours, theirs, Aim::None);
}

/// A start ends when the server responds to a default read.
async fn start_and_memory(
    table: &mut Table,
    effort: Effort,
    programs: &[PathBuf; 2],
) -> Result<()> {
    let mut first_start = Figure::default();
    let mut restart = Figure::default();
    let mut empty = Figure::default();
    let mut full = Figure::default();
    for _ in 0..effort.rounds {
        for (side, program) in programs.iter().enumerate() {
            let begun = Instant::now();
            let mut node = Node::start_program(program).await?;
            first_start[side].push(begun.elapsed().as_secs_f64() * 1e3);
            empty[side].push(settled_megabytes(&node).await?);

            for service in 0..100 {
                node.register(&format!("service-{service}"), 10).await?;
            }
            full[side].push(settled_megabytes(&node).await?);

            node.kill();
            let begun = Instant::now();
            node.start_again();
            node.wait_until_serving().await?;
            restart[side].push(begun.elapsed().as_secs_f64() * 1e3);
        }
    }

    add(table, "first start", "ms", first_start);
    add(table, "restart with 1,000 instances", "ms", restart);
    add(table, "resident memory, empty", "MB", empty);
    add(table, "resident memory, 1,000 instances", "MB", full);
    Ok(())
}

async fn settled_megabytes(node: &Node) -> Result<f64> {
    tokio::time::sleep(SETTLE).await;
    Ok(resident(node.pid())?.all as f64 / 1e6)
}

async fn reads(table: &mut Table, effort: Effort, nodes: &[Node; 2]) -> Result<()> {
    for (name, path) in [
        ("health of 10 instances", "/v1/health/service/web"),
        ("KV get of 256 B", "/v1/kv/bench/key"),
    ] {
        let mut results: [Rounds; 2] = Default::default();
        for _ in 0..effort.rounds {
            for (node, rounds) in nodes.iter().zip(&mut results) {
                wrk(rounds, node.pid(), node.http, path, effort).await?;
            }
        }

        let figure = |take: fn(&Rounds) -> Vec<f64>| results.each_ref().map(take);
        add(table, name, "1/s", figure(|it| it.per_second.clone()));
        let p99 = figure(|it| it.p99_ms.clone());
        add(table, &format!("{name}: p99"), "ms", p99);
        let cpu = figure(|it| it.cpu_us.clone());
        add(table, &format!("{name}: CPU"), "us", cpu);
    }
    Ok(())
}

async fn dns(table: &mut Table, effort: Effort, nodes: &[Node; 2]) -> Result<()> {
    let mut rates = Figure::default();
    for _ in 0..effort.rounds {
        for (node, rounds) in nodes.iter().zip(&mut rates) {
            rounds.push(dnsperf(node, effort, &[]).await?);
        }
    }
    add(table, "SRV of 10 instances, UDP", "1/s", rates);
    Ok(())
}

/// The time from the beginning of a write until the last blocking query has its response.
async fn watch(table: &mut Table, effort: Effort, nodes: &[Node; 2]) -> Result<()> {
    let mut delays = Figure::default();
    for (node, delays) in nodes.iter().zip(&mut delays) {
        let mut writer = Connection::open(node.http).await?;
        let mut index = writer.get("/v1/health/service/web").await?.index;
        let mut waiting = Vec::new();
        for _ in 0..WATCHERS {
            waiting.push(Connection::open(node.http).await?);
        }

        // The first change is left out, because the first response on a connection is slower.
        for change in 0..=effort.rounds * CHANGES {
            waiting = watchers::ask(waiting, index).await?;
            until_idle(node).await?;
            let delay = watchers::notify(&mut waiting, &mut writer, &mut index, change).await?;
            if change > 0 {
                delays.push(delay.as_secs_f64() * 1e3);
            }
        }
    }
    add(table, "1,000 watchers: change to last", "ms", delays);
    Ok(())
}

/// Waits until a server has taken in all queries. The two have no common metric for that.
async fn until_idle(node: &Node) -> Result<()> {
    loop {
        let before = cpu(node.pid())?;
        tokio::time::sleep(Duration::from_millis(300)).await;
        if cpu(node.pid())? - before <= Duration::from_millis(10) {
            return Ok(());
        }
    }
}

async fn writes(table: &mut Table, effort: Effort, clusters: &[Vec<Node>; 2]) -> Result<()> {
    for writers in WRITERS {
        let mut rates = Figure::default();
        let mut p99 = Figure::default();
        for _ in 0..effort.rounds {
            for (side, nodes) in clusters.iter().enumerate() {
                let round = puts::round_at(nodes, writers, effort.time).await?;
                rates[side].push(round.per_second);
                p99[side].push(round.p99_ms);
            }
        }

        let name = format!("KV put, {} nodes, {writers} writers", clusters[0].len());
        add(table, &name, "1/s", rates);
        add(table, &format!("{name}: p99"), "ms", p99);
    }
    Ok(())
}
