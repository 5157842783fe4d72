//! Replaces a state that differs from the leader's although the logs agree. The caller compares the
//! states.
//!
//! A diverged node goes on storing entries and voting, so the cluster keeps its quorum. It neither
//! applies entries nor stands for election. A checkpoint that the leader takes later is therefore
//! ahead of it, and the engine installs it.

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use crate::checkpoint::CheckpointReader;
use crate::codec::encode;
use crate::error::Error;
use crate::raft::Raft;
use crate::status::Peer;
use crate::transport::Transport;

impl Raft {
    /// Stops applying entries until a leader has sent a checkpoint. Call on a follower.
    pub fn mark_diverged(&self) {
        self.shared
            .applied
            .diverged
            .send_if_modified(|diverged| !std::mem::replace(diverged, true));
    }

    /// Subscribes to [`Self::is_diverged`].
    #[must_use]
    pub fn subscribe_diverged(&self) -> watch::Receiver<bool> {
        self.shared.applied.diverged.subscribe()
    }

    /// Sends the newest checkpoint to a member, which installs it if it covers an entry that the
    /// member has not applied.
    ///
    /// # Errors
    /// When this node does not lead or has no checkpoint, or the transfer fails.
    pub async fn send_checkpoint(&self, to: &Peer, transport: &dyn Transport) -> Result<(), Error> {
        let failed = |reason: String| Error::SendCheckpoint { reason };
        let (meta, checkpoint) = self
            .shared
            .checkpoints
            .newest()
            .ok_or_else(|| failed("there is none".to_owned()))?;

        let vote = self.engine().metrics().borrow_watched().vote;
        let ends_in_this_term = meta
            .last_log_id
            .is_some_and(|last| last.leader_id == vote.leader_id);
        let leads = vote.leader_id.node_id == self.node_id();
        if !ends_in_this_term || !leads {
            return Err(Error::NotLeader { leader: None });
        }

        let sent = transport
            .send_checkpoint(to, encode(&vote)?, CheckpointReader::new(checkpoint))
            .await;
        sent.map(drop).map_err(|error| failed(error.to_string()))
    }
}
