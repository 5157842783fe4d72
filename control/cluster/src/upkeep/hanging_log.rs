//! Notices that the log file of this node cannot be written, although no write fails: the disk
//! hangs or is much too slow.
//!
//! The other voters commit entries without a leader's own disk, but then none of them may fail, and
//! the leader stops once its queue of writes is full. It therefore hands leadership over before
//! that.

use std::time::Duration;

use callboard_consensus::Status;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;

/// How long a write may take. A healthy disk needs milliseconds.
const WRITE_MAX: Duration = Duration::from_secs(2);
/// How often a write that takes too long is looked at.
const LOOK: Duration = Duration::from_millis(250);
/// How often the warning is repeated.
const REPEAT: Duration = Duration::from_secs(10);

/// Whether a write to the log takes too long.
pub(crate) fn hangs(cluster: &Cluster) -> bool {
    cluster.forwarder.raft.write_time() >= WRITE_MAX
}

/// Runs until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let mut warned: Option<Instant> = None;
    loop {
        // No write can be overdue earlier.
        let pause = WRITE_MAX
            .saturating_sub(cluster.forwarder.raft.write_time())
            .max(LOOK);
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }

        if !hangs(&cluster) {
            if warned.take().is_some() {
                info!("the log can be written again");
            }
            continue;
        }
        if warned.is_none_or(|at| at.elapsed() >= REPEAT) {
            warned = Some(Instant::now());
            warn!("the log cannot be written: its disk hangs or is too slow");
        }

        if cluster.is_leader()
            && another_stores_more(&cluster.status(), cluster.forwarder.raft.stored_index())
        {
            warn!("handing leadership over to a server whose disk works");
            cluster.transfer_leadership(None).await;
        }
    }
}

/// Whether another voter has stored entries that this leader has not. When all disks are slow,
/// another leader would do no better.
fn another_stores_more(status: &Status, stored: u64) -> bool {
    let others = status
        .voters
        .iter()
        .filter(|voter| voter.id != status.node_id);
    others
        .filter_map(|voter| status.matched.get(&voter.id))
        .any(|matched| *matched > stored)
}

#[cfg(test)]
mod tests {
    use callboard_consensus::Peer;

    use super::*;

    #[test]
    fn leadership_stays_unless_another_voter_stores_more() {
        let voters = [1, 2, 3]
            .map(|id| Peer {
                id,
                address: String::new(),
            })
            .to_vec();
        let status = |matched: [(u64, u64); 3]| Status {
            node_id: 1,
            voters: voters.clone(),
            matched: matched.into(),
            ..Status::default()
        };
        assert!(another_stores_more(&status([(1, 9), (2, 5), (3, 7)]), 6));
        assert!(
            !another_stores_more(&status([(1, 9), (2, 5), (3, 6)]), 6),
            "all disks hang"
        );
        assert!(
            !another_stores_more(&status([(1, 9), (2, 5), (4, 9)]), 6),
            "a learner cannot lead"
        );
    }
}
