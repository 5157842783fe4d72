//! The memory and the disk of a server that has nothing left but a full history.
//!
//! It writes and reads keys of 100 bytes to 100 KB for `--seconds`, and deletes them all.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use callboard_tests::usage::resident;
use futures_util::future::try_join_all;

use crate::Effort;
use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};

const WRITERS: u64 = 4;
const KEYS: u32 = 150;
const SIZES: [usize; 5] = [100, 1_000, 8_000, 30_000, 100_000];
/// The pause of a writer between two keys.
const INTERVAL: Duration = Duration::from_millis(25);
/// The writes that each writer makes at least: together, about twice the limit of the history.
const WRITES_MIN: usize = 600;
/// How long the node rests before it is measured.
const REST: Duration = Duration::from_secs(60);

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    let node = Node::start().await?;
    add_usage(table, &node, "fresh", Aim::None)?;

    try_join_all((0..WRITERS).map(|writer| write(&node, writer, effort.time))).await?;
    add_usage(table, &node, "busy", Aim::None)?;

    let mut connection = Connection::open(node.http).await?;
    let delete_all = b"DELETE /v1/kv/?recurse HTTP/1.1\r\nHost: bench\r\n\r\n";
    ensure!(
        connection.exchange(delete_all).await?.status == 200,
        "deleting failed"
    );
    tokio::time::sleep(REST).await;
    add_usage(table, &node, "only a full history", Aim::AtMost(55.0))
}

async fn write(node: &Node, writer: u64, time: Duration) -> Result<()> {
    let mut connection = Connection::open(node.http).await?;
    let mut random = fastrand::Rng::with_seed(writer);
    let begun = Instant::now();

    for count in (0..).take_while(|count| *count < WRITES_MIN || begun.elapsed() < time) {
        let path = format!("/v1/kv/app-{writer}/{}", random.u32(..KEYS));
        let value = format!("{count}{}", "v".repeat(SIZES[random.usize(..SIZES.len())]));
        ensure!(
            connection.put(&path, &value).await?.status == 200,
            "writing failed"
        );
        ensure!(connection.get(&path).await?.status == 200, "reading failed");
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(())
}

fn add_usage(table: &mut Table, node: &Node, state: &str, aim: Aim) -> Result<()> {
    let memory = resident(node.pid())?.own as f64 / 1e6;
    table.add(format!("private memory, {state}"), "MB", vec![memory], aim);
    let disk = bytes_in(node.dir())? as f64 / 1e6;
    table.add(
        format!("data directory, {state}"),
        "MB",
        vec![disk],
        Aim::None,
    );
    Ok(())
}

fn bytes_in(directory: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in directory.read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            bytes += bytes_in(&entry.path())?;
        } else {
            // The node may have deleted a segment of its log meanwhile.
            bytes += entry.metadata().map_or(0, |file| file.len());
        }
    }
    Ok(bytes)
}
