//! What nodes without callers cost: CPU time, and how often one of their threads wakes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;

use crate::node::Node;
use crate::table::{Aim, Table};

/// The work of a start ends with the first network coordinate, after 15 seconds.
const SETTLE: Duration = Duration::from_secs(20);
const WINDOW: Duration = Duration::from_secs(30);

pub(crate) async fn measure(table: &mut Table) -> Result<()> {
    let mut nodes = Node::cluster(1).await?;
    nodes.extend(Node::cluster(3).await?);
    tokio::time::sleep(SETTLE).await;
    let before = nodes.iter().map(threads).collect::<Result<Vec<_>>>()?;
    tokio::time::sleep(WINDOW).await;
    let member = |name| (name, Aim::None, Aim::None);
    let rows = [
        ("single node", Aim::AtMost(0.2), Aim::AtMost(10.0)),
        member("leader of three"),
        member("follower"),
        member("follower"),
    ];
    for ((node, before), (name, share_aim, wakes_aim)) in nodes.iter().zip(before).zip(rows) {
        let mut nanos = 0.0;
        let mut wakes = 0.0;
        for (thread, now) in threads(node)? {
            let before = before.get(&thread).copied().unwrap_or_default();
            nanos += now.0 - before.0;
            wakes += now.1 - before.1;
        }
        let share = nanos / WINDOW.as_nanos() as f64 * 100.0;
        table.add(
            format!("idle {name}: CPU"),
            "% of a core",
            vec![share],
            share_aim,
        );
        table.add(
            format!("idle {name}: wake-ups"),
            "1/s",
            vec![wakes / WINDOW.as_secs_f64()],
            wakes_aim,
        );
    }
    Ok(())
}

/// For each thread, the nanoseconds that it has run and how often it has waited.
fn threads(node: &Node) -> Result<BTreeMap<i32, (f64, f64)>> {
    let threads = callboard_tests::usage::threads(node.pid())?.into_iter();
    Ok(threads
        .map(|(id, (time, waits))| (id, (time.as_nanos() as f64, waits as f64)))
        .collect())
}
