//! What a change costs that change streams tell: the server's time per reader, the bytes, and how
//! long until the last reader has it. One instance of services of different sizes changes.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::task::JoinSet;

use crate::Effort;
use crate::client::Connection;
use crate::node::Node;
use crate::table::{Aim, Table};

/// Changes per round.
const CHANGES: usize = 100;
/// The server gathers changes that follow one another sooner.
const PAUSE: Duration = Duration::from_millis(15);

pub(crate) async fn measure(table: &mut Table, effort: Effort) -> Result<()> {
    for size in [10, 100, 1000] {
        readers(table, effort, size, 100, Aim::AtMost(5.0)).await?;
    }
    readers(table, effort, 10, 5000, Aim::None).await
}

async fn readers(
    table: &mut Table,
    effort: Effort,
    size: usize,
    count: usize,
    slowest: Aim,
) -> Result<()> {
    let node = Node::start().await?;
    node.register("web", size).await?;
    let mut writer = Connection::open(node.http).await?;
    let alone = changes(&node, &mut writer, &mut Vec::new()).await?.busy;
    let mut streams = Vec::with_capacity(count);
    for _ in 0..count {
        let mut stream = Connection::open(node.http).await?;
        stream.follow("/v1/health/service/web").await?;
        streams.push(stream);
    }
    let mut busy = Vec::new();
    let mut bytes = Vec::new();
    let mut late = Vec::new();
    for _ in 0..effort.rounds {
        let round = changes(&node, &mut writer, &mut streams).await?;
        let reads = (CHANGES * count) as f64;
        busy.push((round.busy.as_secs_f64() - alone.as_secs_f64()) * 1e6 / reads);
        bytes.push(round.bytes as f64 / reads);
        late.push(round.late);
    }
    let name = format!("{count} streams, {size} instances");
    table.add(
        format!("{name}: CPU per reader and change"),
        "us",
        busy,
        Aim::AtMost(30.0),
    );
    table.add(format!("{name}: size of a change"), "B", bytes, Aim::None);
    table.add(
        format!("{name}: last reader, 99th percentile"),
        "ms",
        late,
        slowest,
    );
    Ok(())
}

struct Round {
    /// The CPU time of the server.
    busy: Duration,
    bytes: usize,
    /// The time until the last reader had a change, in milliseconds: the 99th percentile of the
    /// changes.
    late: f64,
}

/// Makes changes one after another; each reader reads each.
async fn changes(
    node: &Node,
    writer: &mut Connection,
    streams: &mut Vec<Connection>,
) -> Result<Round> {
    let before = processor_time(node.pid())?;
    let mut bytes = 0;
    let mut times = Vec::with_capacity(CHANGES);
    for change in 0..CHANGES {
        let mut lines = JoinSet::new();
        for mut stream in streams.drain(..) {
            lines.spawn(async move {
                let size = stream.line().await?;
                anyhow::Ok((stream, size, Instant::now()))
            });
        }
        tokio::time::sleep(PAUSE).await;
        writer
            .register(
                "web",
                0,
                if change % 2 == 0 {
                    "critical"
                } else {
                    "passing"
                },
            )
            .await?;
        let done = Instant::now();
        let mut last = Duration::ZERO;
        while let Some(line) = lines.join_next().await {
            let (stream, size, read) = line??;
            bytes += size;
            last = last.max(read.saturating_duration_since(done));
            streams.push(stream);
        }
        times.push(last.as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    let late = times[times.len() * 99 / 100];
    Ok(Round {
        busy: processor_time(node.pid())?.saturating_sub(before),
        bytes,
        late,
    })
}

/// How long all threads of a process have run.
fn processor_time(pid: u32) -> Result<Duration> {
    Ok(callboard_tests::usage::threads(pid)?
        .values()
        .map(|(time, _)| time)
        .sum())
}
