//! Notices a server whose data directory is older than what the server acknowledged, because it was
//! restored from a copy.
//!
//! Such a server could vote for a leader that lacks acknowledged writes. Each member therefore
//! states up to which log entry it keeps everything, and the others remember that. Every Raft
//! message names the last entry of its sender, and what the sender remembers of its receiver. A
//! server that finds itself outdated stops; it next starts as a new server.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::handle::Cluster;
use crate::identity::node_uuid;
use crate::rpc::Parties;

/// The least time between two statements.
const INTERVAL: Duration = Duration::from_secs(1);

/// States regularly which entries this node keeps, until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let raft = &cluster.forwarder.raft;
    let mut status = raft.subscribe();
    loop {
        let kept = raft.kept_index();
        cluster.gossip.state_kept(kept);
        let has_more = async {
            tokio::time::sleep(INTERVAL).await;
            status
                .wait_for(|status| status.applied != kept)
                .await
                .is_ok()
        };
        if stop.run_until_cancelled(has_more).await != Some(true) {
            return;
        }
    }
}

impl Cluster {
    /// Checks, for a Raft message, that neither its sender nor this node has lost log entries that
    /// it has acknowledged, as after a data directory was restored from a copy. If this node has,
    /// it is stopped.
    pub(crate) fn check_data(&self, parties: &Parties) -> Result<(), String> {
        // Two cases excuse missing entries. A node that repairs a damaged log knows what it lacks,
        // and does not vote. A node that has replaced its history with that of the leader may have
        // acknowledged more entries of its former history.
        let is_excused = self.is_repairing() || self.forwarder.raft.has_discarded_history();
        // Raft is asked directly, because the status may lag behind what this node has just
        // acknowledged.
        let own = self.forwarder.raft.last_index();
        if !is_excused && is_outdated(own, parties.receiver_kept) {
            let reason = format!(
                "the data directory ends at log entry {own}, but this server has already \
                 acknowledged entry {}; it was probably restored from a copy. The next start \
                 joins the cluster as a new server",
                parties.receiver_kept
            );
            self.stop_outdated(&reason);
            return Err(reason);
        }

        // A sender that is outdated is only refused; it stops when it receives a message itself.
        let kept = self
            .gossip
            .statement(parties.from)
            .map_or(0, |statement| statement.kept);
        if is_outdated(parties.last, kept) {
            return Err(format!(
                "the data of server {} ends at log entry {}, but it has already acknowledged \
                 entry {kept}; its message was delayed, or its data was restored from a copy",
                node_uuid(parties.from),
                parties.last
            ));
        }
        Ok(())
    }

    fn stop_outdated(&self, reason: &str) {
        if self.shared.stop_reason.set(reason.to_owned()).is_err() {
            return;
        }
        error!(
            reason,
            "stopping: this server must not vote with outdated data"
        );
        let raft = self.forwarder.raft.clone();
        raft.discard_at_shutdown();
        self.tasks().job("stop of an outdated server", async move {
            raft.shutdown().await;
        });
    }
}

/// Whether data that ends at an entry lacks entries that were kept earlier. A node that is still
/// starting reports no last entry.
fn is_outdated(last: u64, kept: u64) -> bool {
    last != 0 && last < kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_outdated_if_it_lacks_entries_that_were_kept() {
        assert!(is_outdated(9, 10));
        assert!(!is_outdated(10, 10));
        assert!(!is_outdated(0, 10), "the end is not known yet");
    }
}
