//! Five thousand blocking queries for a service with ten instances: the memory of each, and the
//! time from a change until the last one is answered.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use callboard_tests::usage::resident;
use tokio::task::JoinSet;

use crate::Effort;
use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};

const WATCHERS: usize = 5000;

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let node = Node::start().await?;
    node.register("web", 10).await?;
    let mut index = Connection::open(node.http)
        .await?
        .get("/v1/health/service/web")
        .await?
        .index;
    let before = resident(node.pid())?.all;
    let mut watchers = Vec::with_capacity(WATCHERS);
    let begun = Instant::now();
    for _ in 0..WATCHERS {
        watchers.push(Connection::open(node.http).await?);
    }
    let connected = begun.elapsed().as_secs_f64();
    table.add(
        "5,000 watchers: time to connect, one after another",
        "s",
        vec![connected],
        Aim::None,
    );
    let mut writer = Connection::open(node.http).await?;
    let mut waited = Vec::new();
    let mut memory = Vec::new();
    // The first round is excluded, because the first response on a connection is slower.
    for round in 0..=effort.rounds * 3 {
        watchers = ask(watchers, index).await?;
        await_waiters(&mut writer, WATCHERS).await?;
        if round > 0 {
            memory.push(
                (resident(node.pid())?.all.saturating_sub(before)) as f64
                    / WATCHERS as f64
                    / 1000.0,
            );
        } else {
            let kilobytes = (resident(node.pid())?.all.saturating_sub(before)) as f64
                / WATCHERS as f64
                / 1000.0;
            table.add(
                "5,000 watchers: memory each, before the first response",
                "kB",
                vec![kilobytes],
                Aim::AtMost(20.0),
            );
        }
        let delay = notify(&mut watchers, &mut writer, &mut index, round).await?;
        if round > 0 {
            waited.push(delay.as_secs_f64() * 1e3);
        }
    }
    table.add(
        "5,000 watchers: memory each, after a response",
        "kB",
        memory,
        Aim::AtMost(20.0),
    );
    table.add(
        "5,000 watchers: change to last response",
        "ms",
        waited,
        Aim::AtMost(150.0),
    );
    Ok(())
}

/// Changes an instance while the watchers wait at `index`, and returns the time until the last one
/// has its response. Sets `index` to that of the change.
pub(crate) async fn notify(
    watchers: &mut Vec<Connection>,
    writer: &mut Connection,
    index: &mut u64,
    round: usize,
) -> Result<Duration> {
    let status = ["critical", "passing"][round % 2];
    let mut answers = JoinSet::new();
    for mut watcher in watchers.drain(..) {
        answers.spawn(async move {
            let reply = watcher.answer().await?;
            let index = reply.index;
            ensure!(reply.status == 200, "{reply:?}");
            watcher.shrink();
            Ok((watcher, index))
        });
    }
    // Gives every task time to wait for its socket, and the server time to finish.
    tokio::time::sleep(Duration::from_millis(200)).await;

    let begun = Instant::now();
    writer.register("web", 0, status).await?;
    let seen = *index;
    while let Some(answer) = answers.join_next().await {
        let (watcher, newest) = answer??;
        ensure!(newest > seen, "a query returned without a change");
        *index = newest;
        watchers.push(watcher);
    }
    Ok(begun.elapsed())
}

/// Sends the query of every watcher.
pub(crate) async fn ask(watchers: Vec<Connection>, index: u64) -> Result<Vec<Connection>> {
    let path = format!("/v1/health/service/web?index={index}&wait=10m");
    let mut sent = Vec::with_capacity(watchers.len());
    for mut watcher in watchers {
        watcher.send(&path).await?;
        sent.push(watcher);
    }
    Ok(sent)
}

/// Waits until the node reports this number of blocked readers.
pub(crate) async fn await_waiters(connection: &mut Connection, wanted: usize) -> Result<()> {
    loop {
        let reply = connection.get("/metrics").await?.ok()?;
        let text = String::from_utf8_lossy(reply.body);
        let waiting = text
            .lines()
            .find_map(|line| line.strip_prefix("callboard_watch_waiters "));
        let waiting: usize = waiting.unwrap_or("0").trim().parse()?;
        if waiting >= wanted {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
