//! Changes of the members, one at a time. All are called on the leader.
//!
//! Adding or removing a voter is one log entry. A stored log may have two for it, and
//! between them both the old and the new majority must agree.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use tokio::sync::MutexGuard;
use tokio::time::Instant;

use crate::error::Error;
use crate::raft::{Raft, SETTLE_STEP, nodes};
use crate::status::Peer;

/// How long a change waits for another one.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(5);

impl Raft {
    /// Adds a node as a learner, and returns without waiting for it. Call on the leader.
    ///
    /// # Errors
    /// When this node does not lead, or another change is under way.
    pub async fn admit(&self, peer: Peer) -> Result<(), Error> {
        let _turn = self.turn().await?;
        let node = BasicNode::new(&peer.address);
        let added = self.engine().add_learner(peer.id, node, false).await;
        added.map(|_| ()).map_err(|error| self.refused(error))
    }

    /// Makes a learner a voter. Call on the leader, when the learner has caught up.
    ///
    /// # Errors
    /// When this node does not lead, another change is under way, or the node was never admitted.
    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])))
            .await
    }

    /// Changes the address of a member. Call on the leader.
    ///
    /// # Errors
    /// When this node does not lead, or another change is under way.
    pub async fn readdress(&self, peer: Peer) -> Result<(), Error> {
        let nodes = nodes(std::slice::from_ref(&peer));
        self.change(ChangeMembers::SetNodes(nodes)).await
    }

    /// Removes a node, after a change that is under way. A leader may remove itself; it then steps
    /// down. Call on the leader.
    ///
    /// # Errors
    /// When this node does not lead, the other change takes longer than five seconds, or no voter
    /// would remain.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        let ids = BTreeSet::from([id]);
        let engine = self.engine();
        let (_turn, members) = self.turn().await?;
        let is_voter = members.voter_ids().any(|voter| voter == id);
        let change = if is_voter {
            ChangeMembers::RemoveVoters(ids)
        } else {
            ChangeMembers::RemoveNodes(ids)
        };

        // The engine refuses a change while the entry of an earlier one is not committed.
        let give_up = Instant::now() + CHANGE_WAIT_MAX;
        loop {
            match engine.change_membership(change.clone(), false).await {
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                ))) if Instant::now() < give_up => tokio::time::sleep(SETTLE_STEP).await,
                changed => return changed.map(|_| ()).map_err(|error| self.refused(error)),
            }
        }
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), Error> {
        let _turn = self.turn().await?;
        let changed = self.engine().change_membership(change, false).await;
        changed.map(|_| ()).map_err(|error| self.refused(error))
    }

    /// Completes a change of the voters that ended after the first of two entries; no effect
    /// otherwise.
    ///
    /// # Errors
    /// When this node does not lead, or another change is under way.
    pub async fn finish_change(&self) -> Result<(), Error> {
        let (_turn, members) = self.turn().await?;
        if members.get_joint_config().len() == 1 {
            return Ok(());
        }
        let changed = self
            .engine()
            .change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false)
            .await;
        changed.map(|_| ()).map_err(|error| self.refused(error))
    }

    /// Waits for the right to make a change, and returns it with the current members. A leader that
    /// has removed itself leads for another moment, in which the engine must not get a further
    /// change.
    async fn turn(
        &self,
    ) -> Result<(MutexGuard<'_, ()>, openraft::Membership<u64, BasicNode>), Error> {
        let turn = tokio::time::timeout(CHANGE_WAIT_MAX, self.shared.changing.lock()).await;
        let turn = turn.map_err(|_elapsed| Error::Membership {
            reason: "another change is under way".to_owned(),
        })?;

        let engine = self.engine();
        let members =
            engine.with_raft_state(|state| state.membership_state.effective().membership().clone());
        let members = members.await.map_err(|fatal| self.stopped(&fatal))?;
        members
            .get_node(&self.node_id())
            .ok_or(Error::NotLeader { leader: None })?;
        Ok((turn, members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Nothing;
    use crate::{Bootstrap, Options};

    #[tokio::test]
    async fn a_change_that_ended_after_its_first_entry_is_completed() {
        let options = Options {
            node_id: Some(1),
            bootstrap: Bootstrap::Wait,
            ..Options::default()
        };
        let raft = Raft::start(options, Nothing, None).await.unwrap();
        let joint = openraft::Membership::new_with_defaults(vec![[1].into(), [1].into()], []);
        raft.engine().initialize(joint).await.unwrap();

        let mut status = raft.subscribe();
        let settles = async {
            status.wait_for(|status| status.ready).await.unwrap();
            assert!(!raft.status().settled);

            raft.finish_change().await.unwrap();
            status.wait_for(|status| status.settled).await.unwrap();
        };
        tokio::time::timeout(Duration::from_secs(60), settles)
            .await
            .unwrap();
    }
}
