//! Leaving the cluster: this node, gracefully, or another member on an operator's request.
//!
//! A leaving node announces it first, so that the leader does not register it again. It then gives
//! up leadership, has itself removed from the Raft cluster and the catalog, and declares itself
//! down. Each step has a short time limit, because a process that receives a termination signal
//! must end.

use std::sync::atomic::Ordering;
use std::time::Duration;

use callboard_proto::NodeName;
use tracing::{info, warn};

use crate::gossip::{Broadcast, JoinError, Member, MemberStatus};
use crate::handle::Cluster;
use crate::leader_term::LeaderTerm;
use crate::rpc::{LeaderRequest, RequestError};

/// How long each step may take.
const STEP_MAX: Duration = Duration::from_secs(2);
/// The time for sending the last datagrams.
const LINGER: Duration = Duration::from_millis(250);

/// Why a member was not ordered to leave. Nothing changed.
#[derive(Debug, thiserror::Error)]
pub enum ForceLeaveError {
    /// No member has the name.
    #[error("agent: No node found with name '{0}'")]
    Unknown(String),
    /// This node is stopping.
    #[error(transparent)]
    Stopping(#[from] JoinError),
}

impl Cluster {
    /// Leaves the cluster. When this returns, the other members know, or have not responded in
    /// time; the process can end.
    pub async fn leave(&self) {
        if self.shared.leaving.swap(true, Ordering::Relaxed) {
            return;
        }

        // Without another member up, there is none to tell or to hand over to.
        let alone = !self
            .members()
            .iter()
            .any(|member| member.is_up() && member.info.raft_id != self.node_id());
        if alone {
            return;
        }

        // The announcement comes first, or the leader would add this node again after its removal.
        if let Err(error) = self.gossip.announce_leave().await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not announce leave to the cluster; other members will report this node as \
                 failed"
            );
        }

        // A leader first hands over, so that its removal needs no election.
        if self.is_leader() && !self.resign().await {
            warn!(
                "no other voter took over leadership; this node remains a member of the Raft \
                 cluster"
            );
        } else {
            self.ask_for_own_removal().await;
        }

        // The last datagrams must be sent before the process ends.
        if self.gossip.leave().await.is_ok() {
            tokio::time::sleep(LINGER).await;
        }
    }

    /// Has the leader remove this node from the Raft cluster and the catalog.
    ///
    /// The wait is limited, because the process must end. Without a confirmation the leader
    /// removes the node once gossip reports that it has left, provided that the other voters are
    /// a quorum without it.
    async fn ask_for_own_removal(&self) {
        let local = &self.shared.local;
        let node = NodeName::parse(&local.name)
            .ok()
            .map(|name| (name, local.node_id.clone()));
        let removed = self.ask_leader(LeaderRequest::RemoveMember {
            raft_id: local.raft_id,
            node,
        });

        let message = "the leader did not confirm the leave; it will remove this node when \
    gossip reports it";
        match tokio::time::timeout(STEP_MAX, removed).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => info!(error = &error as &dyn std::error::Error, "{message}"),
            Err(_elapsed) => info!(error = "timeout", "{message}"),
        }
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

    /// Transfers leadership to a voter that is up: the given one, or else the one with the most log
    /// entries. Returns whether another node leads afterwards.
    pub(crate) async fn transfer_leadership(&self, to: Option<u64>) -> bool {
        let members = self.members();
        let target = {
            let status = self.status.borrow();
            let up = |id: u64| members.by_raft_id(id).is_some_and(Member::is_up);
            let wanted = |id: u64| to.is_none_or(|to| to == id);
            let eligible = |id: u64| id != status.node_id && up(id) && wanted(id);
            let voters = status.voters.iter().filter(|voter| eligible(voter.id));
            voters
                .max_by_key(|voter| status.matched.get(&voter.id).copied().unwrap_or(0))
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

    /// Orders a member to leave. A member that is up announces shortly afterwards that it stays; a
    /// failed one counts as having left.
    ///
    /// # Errors
    /// [`ForceLeaveError::Unknown`] when no member has the name.
    pub async fn force_leave(&self, name: &str, prune: bool) -> Result<(), ForceLeaveError> {
        let members = self.members();
        let member = members
            .get(name)
            .ok_or_else(|| ForceLeaveError::Unknown(name.to_owned()))?;
        let name = member.info.name.clone();
        let incarnation = member.info.incarnation;
        let mut members = self.gossip.subscribe();
        self.gossip
            .broadcast(Broadcast::Leave {
                name: name.clone(),
                incarnation,
                prune,
            })
            .await?;
        // The caller must see the new status in its next request.
        let updated = members.wait_for(|members| {
            members.get(&name).is_none_or(|member| {
                !matches!(member.status, MemberStatus::Alive | MemberStatus::Failed)
            })
        });
        // The leave has been broadcast, so a timeout is no failure.
        let _ = tokio::time::timeout(STEP_MAX, updated).await;
        Ok(())
    }
}

impl LeaderTerm {
    /// Removes a member: marks it as leaving in gossip, removes it from the Raft
    /// cluster, and deregisters its node from the catalog if `node` gives its name and node id.
    pub(crate) async fn remove_member(
        &self,
        raft_id: u64,
        node: Option<(NodeName, String)>,
    ) -> Result<(), RequestError> {
        let member = self.gossip().members().by_raft_id(raft_id).cloned();
        if let Some(member) = member.filter(|member| member.status == MemberStatus::Alive) {
            // The member's own announcement may not have arrived; without one, the leader would
            // admit it again.
            let name = member.info.name.clone();
            let incarnation = member.info.incarnation;
            let leave = Broadcast::Leave {
                name,
                incarnation,
                prune: false,
            };
            let mut members = self.gossip().subscribe();
            self.gossip()
                .broadcast(leave)
                .await
                .map_err(|error| RequestError::Failed(error.to_string()))?;
            let updated = members.wait_for(|members| {
                members
                    .by_raft_id(raft_id)
                    .is_none_or(|member| member.status != MemberStatus::Alive)
            });
            // The leave has been broadcast, so a timeout is no failure.
            let _ = tokio::time::timeout(STEP_MAX, updated).await;
        }

        self.remove_from_raft(raft_id).await?;
        let Some((node, id)) = node else {
            return Ok(());
        };
        let registry = self.registry();
        // The id is compared, because another node may have taken the name.
        if registry.node(&node).is_some_and(|row| *row.id == *id) {
            self.deregister_member(&node).await?;
        }
        Ok(())
    }

    /// Removes a node from the Raft cluster, unless it is unknown there or the only voter.
    pub(crate) async fn remove_from_raft(&self, raft_id: u64) -> Result<(), RequestError> {
        let (known, last) = {
            let status = self.status();
            let contains =
                |peers: &[callboard_consensus::Peer]| peers.iter().any(|peer| peer.id == raft_id);
            let voter = contains(&status.voters);
            (
                voter || contains(&status.learners),
                voter && status.voters.len() == 1,
            )
        };
        if !known || last {
            return Ok(());
        }
        self.raft()
            .remove(raft_id)
            .await
            .map_err(|error| RequestError::from(&error))
    }
}
