//! The gate that every change of the voters passes, one at a time.
//!
//! Raft keeps a change from losing writes, but not from stopping them. After a change, the voters
//! that respond must be a majority. And the first change, which starts a cluster, must not start a
//! second one.

use std::time::Duration;

use callboard_consensus::Peer;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::handle::Cluster;
use crate::handle::voter_change::VoterChange;
use crate::rpc::RequestError;

/// How often the responses are counted while there are too few.
const COUNT_EVERY: Duration = Duration::from_millis(20);
/// How long the gate waits for responses. Like the interval of heartbeats, it does not grow with
/// `raft_multiplier`: the node that has asked must get the refusal before its own time limit.
pub(super) const RESPONSES_WAIT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Makes a change, on the leader or on the server that starts the cluster.
    ///
    /// # Errors
    /// [`RequestError::Failed`] with the reason and the remedy, if the gate refuses it.
    pub(crate) fn change_voters(
        &self,
        change: VoterChange,
    ) -> BoxFuture<'_, Result<(), RequestError>> {
        // Each crate that awaits an unboxed future compiles it again, here with much of the engine.
        Box::pin(self.change_voters_in_turn(change))
    }

    async fn change_voters_in_turn(&self, change: VoterChange) -> Result<(), RequestError> {
        // Two removals may each be safe, and stop the cluster together.
        let _turn = self.shared.voter_change.lock().await;
        let raft = &self.forwarder.raft;

        let changed = match change {
            VoterChange::Start(voters) => {
                self.ensure_no_cluster()?;
                raft.initialize(&voters).await
            }
            VoterChange::Promote(id) => {
                self.ensure_majority_of(|peer| peer.id == id || self.is_voter(peer.id))
                    .await?;
                raft.promote(id).await
            }
            VoterChange::Remove(id) if id == self.node_id() => return self.step_aside().await,
            VoterChange::Remove(id) => {
                if self.is_voter(id) {
                    self.ensure_majority_of(|peer| peer.id != id && self.is_voter(peer.id))
                        .await?;
                }
                raft.remove(id).await
            }
        };
        changed.map_err(|error| RequestError::from(&error))
    }

    /// Has a successor decide on the removal of this leader. The other voters may respond to this
    /// one, and yet not reach each other.
    async fn step_aside(&self) -> Result<(), RequestError> {
        if self.status().is_only_voter() {
            return Ok(());
        }
        self.ensure_majority_of(|peer| peer.id != self.node_id() && self.is_voter(peer.id))
            .await?;

        if self.transfer_leadership(None).await {
            return Err(not_leader());
        }
        let reason = "it leads, and no other voter has taken over".to_owned();
        Err(RequestError::Failed(reason))
    }

    /// Fails if a server that is up belongs to a cluster. One that is down does not count, or a
    /// cluster that is lost could never be replaced.
    pub(super) fn ensure_no_cluster(&self) -> Result<(), RequestError> {
        for server in self.other_servers_up() {
            let stated = self.gossip.statement(server.raft_id).unwrap_or_default();
            if !stated.cluster.is_empty() {
                return Err(RequestError::Failed(format!(
                    "server {} is already in a cluster, whose leader will add this one. If that \
                     cluster has lost its majority, see \"Lost majority\" in cluster.md",
                    server.name
                )));
            }
        }
        Ok(())
    }

    /// Waits until a majority of the members that `will_vote` have responded. Only a message from
    /// now on counts, because a server that has died a moment ago has still responded lately.
    async fn ensure_majority_of(
        &self,
        will_vote: impl Fn(&Peer) -> bool,
    ) -> Result<(), RequestError> {
        let asked = Instant::now();
        loop {
            if !self.is_leader() {
                return Err(not_leader());
            }

            let status = self.status();
            let members = status.voters.into_iter().chain(status.learners);
            let voters: Vec<Peer> = members.filter(&will_vote).collect();
            match self.quorum_of(&voters, Some(asked)).ensure_majority() {
                Ok(()) => return Ok(()),
                Err(refusal) if asked.elapsed() >= RESPONSES_WAIT => {
                    return Err(RequestError::Failed(refusal.to_string()));
                }
                Err(_too_few_yet) => tokio::time::sleep(COUNT_EVERY).await,
            }
        }
    }
}

fn not_leader() -> RequestError {
    RequestError::Retry("this node is not the leader".to_owned())
}
