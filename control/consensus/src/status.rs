//! A node's view of itself and its cluster, as one plain value without engine types.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::errors::Fatal;
use openraft::{Instant as _, LogIdOptionExt, ServerState};

use crate::era;
use crate::types::{LogId, Metrics};

/// A node: its identity and its address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    /// The identity. It is never reused, not even by the same host with an empty disk.
    pub id: u64,
    /// The address that the transport connects to.
    pub address: String,
}

/// The current role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    /// Receives entries but does not vote: the node is being added or removed.
    #[default]
    Learner,
    /// Votes and receives entries.
    Follower,
    /// Stands for election.
    Candidate,
    /// Accepts proposals and orders the log.
    Leader,
    /// The engine has stopped; see [`Status::fatal`].
    Stopped,
}

/// A node's view at one moment. It may lag slightly behind acknowledged writes; a read that must
/// not lag calls [`crate::Raft::read_barrier`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    /// This node's identity.
    pub node_id: u64,
    /// This node's role.
    pub role: Role,
    /// The term.
    pub term: u64,
    /// The leader, as far as this node knows.
    pub leader: Option<Peer>,
    /// Index of the last entry in the log, 0 when empty.
    pub last_log: u64,
    /// Index of the last entry known committed, 0 when none.
    pub committed: u64,
    /// Index of the last entry applied to the machine, 0 when none.
    pub applied: u64,
    /// Index of the last entry covered by the newest checkpoint, 0 when there is none.
    pub checkpoint: u64,
    /// Index of the last purged entry, 0 when the log is complete.
    pub purged: u64,
    /// The voters. During a membership change: the old and the new voters.
    pub voters: Vec<Peer>,
    /// Whether the membership is committed and no change is under way. During a change both the
    /// old and the new majority may have to agree (joint consensus, Ongaro 2014, section 4.3), so
    /// the loss of a single voter may already stop the cluster.
    pub settled: bool,
    /// Members that receive entries but do not vote.
    pub learners: Vec<Peer>,
    /// On a leader: the last index each member is known to hold.
    pub matched: BTreeMap<u64, u64>,
    /// Whether this node leads and has applied the first entry of its own term. Only then does its
    /// state include every write that an earlier leader acknowledged, including itself before
    /// a restart.
    pub ready: bool,
    /// Why the last checkpoint could not be written. No data is lost, but the log keeps growing.
    pub checkpoint_failure: Option<String>,
    /// Why the node stopped for good, if it did.
    pub fatal: Option<String>,
}

/// Which node leads, as far as this one knows. It changes seldom, so that many tasks can wait for a
/// change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// This node's role.
    pub role: Role,
    /// The leader.
    pub leader: Option<Peer>,
}

/// The leader's view of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follower {
    /// The member.
    pub id: u64,
    /// Index of the last entry that the member is known to store, 0 when none.
    pub matched: u64,
    /// The term of that entry.
    pub matched_term: u64,
    /// Time since its last response; `None` when it never responded.
    pub silence: Option<Duration>,
}

impl Follower {
    /// Reads the engine's metrics; empty when this node does not lead.
    pub(crate) fn read_all(metrics: &Metrics) -> Vec<Follower> {
        let replication = metrics
            .replication
            .iter()
            .flatten()
            .filter(|(id, _)| **id != metrics.id);
        let heard = |id: &u64| metrics.heartbeat.as_ref()?.get(id)?.map(|at| at.elapsed());
        let follower = |(id, matched): (&u64, &Option<LogId>)| Follower {
            id: *id,
            matched: matched.index().unwrap_or(0),
            matched_term: matched
                .as_ref()
                .map_or(0, |matched| matched.committed_leader_id().term),
            silence: heard(id),
        };
        replication.map(follower).collect()
    }
}

impl Status {
    /// The last entry in the log or the checkpoint of this node, 0 when both are empty.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.last_log.max(self.applied)
    }

    /// Whether this node is the only voter. A leader that has removed itself still leads for a
    /// moment, and may see one voter that is another node.
    #[must_use]
    pub fn is_only_voter(&self) -> bool {
        matches!(&self.voters[..], [voter] if voter.id == self.node_id)
    }

    /// The term, the role and the leader.
    pub(crate) fn leadership(&self) -> Leadership {
        Leadership {
            term: self.term,
            role: self.role,
            leader: self.leader.clone(),
        }
    }

    /// The status of a leader that lost contact with a quorum: it stands for election until a
    /// quorum responds again.
    pub(crate) fn without_quorum(self) -> Self {
        Self {
            role: Role::Candidate,
            leader: None,
            ready: false,
            ..self
        }
    }

    /// Derives the status of this node from the engine's metrics.
    pub(crate) fn read(metrics: &Metrics) -> Self {
        let members = metrics.membership_config.membership();
        // This function runs for every write, so it avoids the engine's own lists of voters and
        // learners, which build a set at each call.
        let votes = |id: &u64| {
            members
                .get_joint_config()
                .iter()
                .any(|voters| voters.contains(id))
        };
        let ids = || members.nodes().map(|(id, _)| *id);
        let peer = |id: u64| Peer {
            id,
            address: members
                .get_node(&id)
                .map(|node| node.addr.clone())
                .unwrap_or_default(),
        };

        let role = match metrics.state {
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        };
        // The engine reports an orderly shutdown as an error too, but that is no failure.
        let stopped = metrics.running_state.as_ref().err();
        let fatal = stopped
            .filter(|fatal| !matches!(fatal, Fatal::Stopped))
            .map(ToString::to_string);

        // A leader is ready once it has applied an entry of its own term, and with it all earlier
        // entries. An entry's id names the leader that proposed it.
        let applied_own_entry = metrics.last_applied.as_ref().is_some_and(|last| {
            let proposer = last.committed_leader_id();
            proposer.term == metrics.current_term && proposer.node_id == metrics.id
        });

        Self {
            node_id: metrics.id,
            role: if stopped.is_some() {
                Role::Stopped
            } else {
                role
            },
            term: metrics.current_term,
            // A follower names no leader until it has applied an entry from after the last
            // recovery. Until then the leader's log indexes may belong to another history than its
            // own.
            leader: metrics
                .current_leader
                .filter(|id| *id == metrics.id || !era::is_recovering(metrics))
                .map(peer),
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.index().unwrap_or(0),
            applied: metrics.last_applied.index().unwrap_or(0),
            checkpoint: metrics.snapshot.index().unwrap_or(0),
            purged: metrics.purged.index().unwrap_or(0),
            voters: ids().filter(votes).map(peer).collect(),
            // No change of the voters is under way: there is one set, and its entry is committed.
            settled: members.get_joint_config().len() == 1
                && metrics.membership_config.log_id().index() <= metrics.local_committed.index(),
            learners: ids().filter(|id| !votes(id)).map(peer).collect(),
            matched: metrics
                .replication
                .iter()
                .flatten()
                .map(|(id, matched)| (*id, matched.index().unwrap_or(0)))
                .collect(),
            ready: stopped.is_none() && role == Role::Leader && applied_own_entry,
            checkpoint_failure: None,
            fatal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_voter_may_be_another_node() {
        for (ids, expected) in [
            (&[1][..], true),
            (&[2], false),
            (&[1, 2], false),
            (&[], false),
        ] {
            let voters = ids
                .iter()
                .map(|&id| Peer {
                    id,
                    address: String::new(),
                })
                .collect();
            let status = Status {
                node_id: 1,
                role: Role::Leader,
                ready: true,
                voters,
                ..Status::default()
            };
            assert_eq!(status.is_only_voter(), expected, "{ids:?}");
        }
    }
}
