//! A large catalog in three nodes: 10,000 hosts with 172,000 instances of 1,000 services, each
//! instance with a check. Measures watchers, memory, the longest write around a checkpoint, and
//! restarts.
//!
//! `CALLBOARD_BENCH_SERVICES` sets another number of services; everything else grows with it.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use callboard_tests::usage::resident;
use futures_util::future::try_join_all;

use crate::Effort;
use crate::client::Connection;
use crate::node::Node;
use crate::scale_watchers::{self, Catalog, INSTANCES, Watch};
use crate::table::{Aim, Table};

const LOADERS: usize = 128;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let services = std::env::var("CALLBOARD_BENCH_SERVICES").map_or(Ok(1000), |text| text.parse());
    let catalog = Catalog {
        services: services.context("CALLBOARD_BENCH_SERVICES")?,
    };
    let mut nodes = Node::cluster(3).await?;
    let instances = catalog.services * INSTANCES;
    let begun = Instant::now();
    let load = async |loader| {
        let mut connection = Connection::open(nodes[0].http).await?;
        for number in (loader..instances).step_by(LOADERS) {
            catalog
                .register(&mut connection, number / INSTANCES, number % INSTANCES, 0)
                .await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..LOADERS).map(load)).await?;
    table.add(
        format!("scale: load {instances} instances"),
        "s",
        vec![begun.elapsed().as_secs_f64()],
        Aim::None,
    );
    let memory = nodes
        .iter()
        .map(|node| Ok(resident(node.pid())?.all as f64 / 1e6))
        .collect::<Result<_>>()?;
    table.add(
        "scale: memory per node, loaded",
        "MB",
        memory,
        Aim::AtMost(600.0),
    );

    let mut pauses = Vec::new();
    let mut restarts = Vec::new();
    for _ in 0..effort.rounds {
        match tokio::time::timeout(effort.time * 10, longest_write(&nodes[0])).await {
            Ok(longest) => pauses.push(longest?.as_secs_f64() * 1e3),
            Err(_) => println!("scale: a round ended before a checkpoint was due; raise --seconds"),
        }
    }
    table.add(
        "scale: longest write up to a checkpoint's end",
        "ms",
        pauses,
        Aim::AtMost(20.0),
    );
    for watch in [Watch::Stream, Watch::BlockingQuery] {
        scale_watchers::measure(
            table,
            &nodes,
            catalog,
            watch,
            effort.time.as_secs() as usize * effort.rounds,
        )
        .await?;
    }
    for node in &mut nodes {
        node.kill();
        node.start_again();
        restarts.push(node.wait_until_serving().await?.as_secs_f64());
    }
    table.add(
        "scale: kill -9, start to serving",
        "s",
        restarts,
        Aim::AtMost(3.0),
    );
    Ok(())
}

/// Writes one value after the other until the node has taken a checkpoint and purged its log.
async fn longest_write(node: &Node) -> Result<Duration> {
    let ended = Cell::new(false);
    let checkpoint = async {
        let before = node.raft_statistic("last_snapshot_index").await?;
        while node.raft_statistic("last_snapshot_index").await? == before {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        ended.set(true);
        anyhow::Ok(())
    };
    let write = async {
        // Long values, because a checkpoint is due when the log is as large as the state.
        let mut connection = Connection::open(node.http).await?;
        let value = "v".repeat(8192);
        let mut longest = Duration::ZERO;
        for flags in (0_u64..).take_while(|_| !ended.get()) {
            let begun = Instant::now();
            let reply = connection
                .put(&format!("/v1/kv/pause?flags={flags}"), &value)
                .await?;
            ensure!(reply.status == 200, "{reply:?}");
            longest = longest.max(begun.elapsed());
        }
        Ok(longest)
    };
    Ok(tokio::try_join!(checkpoint, write)?.1)
}
