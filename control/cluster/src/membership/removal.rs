//! Removing another member: one that leaves, or one that an operator has ordered to.

use std::time::Duration;

use callboard_proto::NodeName;

use crate::gossip::{Broadcast, JoinError, MemberStatus};
use crate::handle::Cluster;
use crate::handle::voter_change::VoterChange;
use crate::leader_term::LeaderTerm;
use crate::rpc::RequestError;

/// How long this node's own member list may take to show a broadcast.
const UPDATE_MAX: Duration = Duration::from_secs(2);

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
        let _ = tokio::time::timeout(UPDATE_MAX, updated).await;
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
            let _ = tokio::time::timeout(UPDATE_MAX, updated).await;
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
        let status = self.status();
        let mut members = status.voters.iter().chain(&status.learners);
        if members.all(|peer| peer.id != raft_id) {
            return Ok(());
        }
        self.change_voters(VoterChange::Remove(raft_id)).await
    }
}
