//! The operator's recovery by `peers.json`, from servers whose logs differ.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use crate::faults::Faults;
use crate::node::Node;
use crate::system::millis;

/// Cuts off one leader after the other under load, so that logs end differently, and then stops all
/// servers.
///
/// Returns the servers that the recovery's `peers.json` may list. As the manual says, these are the
/// voters that every server knows.
pub(crate) async fn lose_cluster(nodes: &[Arc<Node>], faults: &Faults) -> Vec<Arc<Node>> {
    let mut nodes = nodes.to_vec();
    for _ in 0..fastrand::usize(1..3) {
        fastrand::shuffle(&mut nodes);
        nodes.sort_by_key(|node| {
            !node
                .process()
                .is_some_and(|process| process.cluster.is_leader())
        });
        let (few, many) = nodes.split_at(fastrand::usize(1..=nodes.len() / 2));
        faults.separate(few, many);
        sleep(millis(300..1800)).await;
    }

    // Servers are switched off before they are killed, so that none starts again.
    for node in &nodes {
        node.switched_off.send_replace(true);
    }
    let views: Vec<_> = nodes
        .iter()
        .filter_map(|node| node.process())
        .map(|at| at.cluster.status().voters)
        .collect();
    // The second round ends servers that were just starting.
    for _ in 0..2 {
        nodes
            .iter()
            .filter_map(|node| node.process())
            .for_each(|process| process.dead.cancel());
        sleep(Duration::from_secs(1)).await;
    }

    faults.heal();
    nodes.retain(|node| {
        views
            .iter()
            .all(|voters| voters.iter().any(|voter| voter.address == address(node)))
    });
    nodes
}

pub(crate) fn address(node: &Node) -> String {
    format!("{}:8300", node.ip)
}

/// Starts some of the stopped servers as the new cluster, and returns them. Some start after the
/// first election.
pub(crate) fn recover(nodes: &[Arc<Node>]) -> Vec<Arc<Node>> {
    let count = [1, 2, 2, 3, 3, 3][fastrand::usize(..6)];
    let survivors = fastrand::choose_multiple(nodes.iter().cloned(), count);
    let file = format!(
        "{:?}",
        survivors
            .iter()
            .map(|node| address(node))
            .collect::<Vec<_>>()
    );
    info!(file, "recovery");
    for node in survivors.iter().cloned() {
        node.disk.lock().put("raft/peers.json", file.as_bytes());
        tokio::spawn(async move {
            sleep(millis(if fastrand::u8(..3) == 0 {
                500..3000
            } else {
                0..50
            }))
            .await;
            node.switched_off.send_replace(false);
        });
    }
    survivors
}
