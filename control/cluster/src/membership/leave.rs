//! Leaving the cluster gracefully.
//!
//! A leaving node announces it first, so that the leader does not register it again. It then gives
//! up leadership, has itself removed from the Raft cluster and the catalog, and declares itself
//! down. A voter that the others need stays instead. Each step has a time limit, because a process
//! that receives a termination signal must end.

use std::sync::atomic::Ordering;
use std::time::Duration;

use callboard_common::responses::quorum::{NoMajority, Quorum};
use callboard_proto::NodeName;
use tracing::{info, warn};

use super::gate::RESPONSES_WAIT;
use crate::error::Error;
use crate::gossip::MemberStatus;
use crate::handle::Cluster;
use crate::rpc::LeaderRequest;

/// How long each step may take.
const STEP_MAX: Duration = Duration::from_secs(2);
/// How long the removal of a voter may take. It may wait at the gate behind another change.
const VOTER_REMOVAL_MAX: Duration = RESPONSES_WAIT.saturating_mul(2).saturating_add(STEP_MAX);
/// The time for sending the last datagrams.
const LINGER: Duration = Duration::from_millis(250);

/// How a node has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Left {
    /// It has no vote that another server counts on.
    Wholly,
    /// No leader has taken its vote, so the other servers may still need its data.
    WithVote,
}

/// Why a voter stays in the cluster.
#[derive(Debug, thiserror::Error)]
pub enum LeaveError {
    /// The other voters need it.
    #[error(transparent)]
    NoMajority(#[from] NoMajority),
    /// It leads, and has no successor.
    #[error("no other voter has taken over leadership; wait until `callboard status` shows one")]
    NoSuccessor,
    /// It has no leader that could take its vote.
    #[error("there is no leader that could take its vote; `callboard status` says why")]
    NoLeader,
    /// The leader has refused, or not confirmed the removal.
    #[error("{0}")]
    NotRemoved(String),
}

impl Cluster {
    /// Leaves the cluster. When this succeeds, the other members know, or have not responded in
    /// time; the process can end. With `force`, a voter leaves even if it cannot give up its vote.
    ///
    /// # Errors
    /// If this node keeps its vote while other servers run. It stays a member.
    pub async fn leave(&self, force: bool) -> Result<Left, LeaveError> {
        let _turn = self.shared.leave.lock().await;
        if self.is_leaving() {
            return Ok(Left::Wholly);
        }

        // Without another member up, there is none to tell or to hand over to.
        let own = self.node_id();
        let members = self.members();
        if !members
            .iter()
            .any(|it| it.is_up() && it.info.raft_id != own)
        {
            self.shared.leaving.store(true, Ordering::Relaxed);
            return Ok(self.left_without_removal());
        }

        let left = match self.step_out().await {
            Ok(()) => Left::Wholly,
            Err(error) if !self.is_voter(own) => {
                info!(
                    error = &error as &dyn std::error::Error,
                    "the leader did not confirm the leave; it will remove this node when gossip \
                     reports it"
                );
                Left::Wholly
            }
            Err(error) if !force && self.has_running_peers().await => {
                if self.shared.leaving.swap(false, Ordering::Relaxed) {
                    self.gossip.cancel_leave().await;
                }
                return Err(error);
            }
            Err(error) => {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "leaving without giving up the vote; keep the data directory"
                );
                self.announce_leave().await;
                self.left_without_removal()
            }
        };

        // The last datagrams must be sent before the process ends.
        if self.gossip.leave().await.is_ok() {
            tokio::time::sleep(LINGER).await;
        }
        Ok(left)
    }

    fn left_without_removal(&self) -> Left {
        if self.is_voter(self.node_id()) && !self.status.borrow().is_only_voter() {
            Left::WithVote
        } else {
            Left::Wholly
        }
    }

    /// Announces the leave, and has this node removed.
    async fn step_out(&self) -> Result<(), LeaveError> {
        // The leader's gate decides. Asking first spares a leader that must stay its handover.
        let is_voter = self.is_voter(self.node_id());
        if is_voter && !self.status.borrow().is_only_voter() {
            self.check_own_removal().await?;
        }

        // The announcement comes first, or the leader would add this node again after its removal.
        self.announce_leave().await;

        // A leader first hands over, so that its removal needs no election.
        if self.is_leader() && !self.resign().await {
            return Err(LeaveError::NoSuccessor);
        }
        let time_limit = if is_voter {
            VOTER_REMOVAL_MAX
        } else {
            STEP_MAX
        };
        self.ask_for_own_removal(time_limit).await
    }

    async fn check_own_removal(&self) -> Result<(), LeaveError> {
        let has_leader = || !self.leader_address().is_empty();
        let mut status = self.status.clone();
        let elected = async { while !has_leader() && status.changed().await.is_ok() {} };
        if tokio::time::timeout(STEP_MAX, elected).await.is_err() && !has_leader() {
            return Err(LeaveError::NoLeader);
        }

        // The leader checks the removal itself, so a node that cannot ask it first may try.
        let Some(quorum) = self.quorum().await.filter(Quorum::is_led) else {
            return Ok(());
        };
        let own = &self.shared.local.node_id;
        let after = quorum.without(|voter| voter.id == *own);
        if !after.voters.is_empty() {
            after.ensure_majority()?;
        }
        Ok(())
    }

    /// Whether another server of the Raft cluster runs, and may be left without a majority.
    async fn has_running_peers(&self) -> bool {
        let own = &self.shared.local;
        let responds = |raft_id| raft_id != own.raft_id && self.responds(raft_id);
        if self.servers().iter().any(|it| responds(it.raft_id)) {
            return true;
        }
        let voters = self.quorum().await.unwrap_or_default().voters;
        voters.iter().any(|it| it.responds && it.id != own.node_id)
    }

    async fn announce_leave(&self) {
        if self.shared.leaving.swap(true, Ordering::Relaxed) {
            return;
        }
        if let Err(error) = self.gossip.announce_leave().await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not announce leave to the cluster; other members will report this node as \
                 failed"
            );
        }
    }

    /// Has the leader remove this node from the Raft cluster and the catalog.
    async fn ask_for_own_removal(&self, time_limit: Duration) -> Result<(), LeaveError> {
        let local = &self.shared.local;
        let node = NodeName::parse(&local.name)
            .ok()
            .map(|name| (name, local.node_id.clone()));
        let removal = self.ask_leader(LeaderRequest::RemoveMember {
            raft_id: local.raft_id,
            node,
        });

        let reason = match tokio::time::timeout(time_limit, removal).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(Error::NoLeader)) => return Err(LeaveError::NoLeader),
            Ok(Err(Error::Forwarded(reason))) => reason.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => format!("the leader has not responded within {time_limit:?}"),
        };
        Err(LeaveError::NotRemoved(reason))
    }

    /// Has the leader remove this node once gossip finds it down. A node that starts again before
    /// that keeps its services.
    pub async fn leave_unless_restarted(&self) {
        // Twice, because a datagram may get lost.
        self.gossip
            .announce(|stated| stated.terminated = true)
            .await;
        tokio::time::sleep(LINGER / 2).await;
        self.gossip.repeat_statement().await;
        tokio::time::sleep(LINGER / 2).await;
    }

    /// Hands leadership over before a planned stop, so that writes go on without an election.
    pub async fn hand_over(&self) {
        if !self.is_leader() || self.status.borrow().voters.len() <= 1 {
            return;
        }
        if self.resign().await {
            info!("handed leadership over to another server");
        } else {
            warn!("no other voter took over leadership; the other servers will elect a leader");
        }
    }

    /// Transfers leadership, and completes the writes that other nodes send here until they know of
    /// it. Returns whether another node leads afterwards.
    async fn resign(&self) -> bool {
        if !self.transfer_leadership(None).await {
            return false;
        }

        let drained = self.shared.forwarded_writes.drained();
        if tokio::time::timeout(STEP_MAX, drained).await.is_err() {
            warn!("stopping before all writes of other nodes completed");
        }
        true
    }

    /// Transfers leadership to a voter that responds: the given one, or else the one with the most
    /// log entries, if possible one that is not leaving. Returns whether another node leads
    /// afterwards.
    pub(crate) async fn transfer_leadership(&self, to: Option<u64>) -> bool {
        let members = self.members();
        let stays = |id| {
            members
                .by_raft_id(id)
                .is_some_and(|it| it.status == MemberStatus::Alive)
        };
        let target = {
            let status = self.status.borrow();
            let wanted = |id: u64| to.is_none_or(|to| to == id);
            let eligible = |id: u64| id != status.node_id && self.responds(id) && wanted(id);
            let voters = status.voters.iter().filter(|voter| eligible(voter.id));
            voters
                .max_by_key(|voter| (stays(voter.id), status.matched.get(&voter.id).copied()))
                .map(|voter| voter.id)
        };
        let Some(target) = target else { return false };
        if self.forwarder.raft.transfer_leader(target).await.is_err() {
            return false;
        }
        let mut status = self.status.clone();
        let id = self.node_id();
        let transferred =
            status.wait_for(|status| status.leader.as_ref().is_some_and(|leader| leader.id != id));
        matches!(tokio::time::timeout(STEP_MAX, transferred).await, Ok(Ok(_)))
    }
}
