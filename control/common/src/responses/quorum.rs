//! The id of the cluster, and which of its voters have lately responded over Raft. Pure.
//!
//! This is the one fact by which a node, a command or an operator tells whether there is a working
//! majority. Gossip cannot tell that: it uses another port, and knows names rather than votes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The voters of a cluster, as its leader sees them, or else the voter that reaches the most.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Quorum {
    /// The id of the cluster; empty until it has had a leader.
    pub cluster: String,
    /// The address of the leader; empty if there is none.
    pub leader: String,
    /// Whether the leader reaches the voters, but none of them can connect to it.
    pub leader_is_unreached: bool,
    /// The voters.
    pub voters: Vec<Voter>,
    /// Servers of another cluster that keep meeting this one: the cluster has split.
    pub foreign_servers: Vec<ForeignServer>,
}

/// A server with a vote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Voter {
    /// The node's UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node name; empty if it is unknown, or the token may not read it.
    pub node: String,
    /// The address of its port between nodes.
    pub address: String,
    /// Whether it has responded over Raft within the last seconds.
    pub responds: bool,
    /// Whether an empty server has taken its name or address, so that it will never vote again.
    pub lost_data: bool,
}

/// A server with the id of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ForeignServer {
    /// Its node name.
    pub node: String,
    /// The address of its port between nodes.
    pub address: String,
    /// The id of its cluster.
    pub cluster: String,
}

/// A change of the voters after which those that respond would be no majority.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "only {responding} of the then {voters} voters would respond, which is no majority. First start \
     {silent}; if a server is gone for good, remove it with `callboard force-leave NAME`"
)]
pub struct NoMajority {
    responding: usize,
    voters: usize,
    silent: String,
}

impl Voter {
    /// Its name, or else its address.
    #[must_use]
    pub fn label(&self) -> &str {
        if self.node.is_empty() {
            &self.address
        } else {
            &self.node
        }
    }
}

impl Quorum {
    /// The number of voters that respond.
    #[must_use]
    pub fn responding(&self) -> usize {
        self.voters.iter().filter(|voter| voter.responds).count()
    }

    /// The number of voters that are a majority.
    #[must_use]
    pub fn needed(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether the voters that respond are a majority.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.responding() >= self.needed()
    }

    /// Whether this is the view of a leader to which a majority responds.
    #[must_use]
    pub fn is_led(&self) -> bool {
        !self.leader.is_empty() && self.has_majority()
    }

    /// Whether so many voters have lost their data that only a recovery brings a majority back.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let lost = self.voters.iter().filter(|voter| voter.lost_data).count();
        lost > 0 && self.voters.len() - lost < self.needed()
    }

    /// The names of some voters, for a message.
    #[must_use]
    pub fn names(&self, is_meant: impl Fn(&Voter) -> bool) -> String {
        let meant = self.voters.iter().filter(|voter| is_meant(voter));
        meant.map(Voter::label).collect::<Vec<_>>().join(", ")
    }

    /// The cluster after some voters have lost their votes.
    #[must_use]
    pub fn without(mut self, is_removed: impl Fn(&Voter) -> bool) -> Quorum {
        self.voters.retain(|voter| !is_removed(voter));
        self
    }

    /// The cluster while some voters are stopped.
    #[must_use]
    pub fn stopping(mut self, is_stopped: impl Fn(&Voter) -> bool) -> Quorum {
        for voter in &mut self.voters {
            voter.responds &= !is_stopped(voter);
        }
        self
    }

    /// Checks the cluster that a change of the voters would leave.
    ///
    /// # Errors
    /// If it could not take a write.
    pub fn ensure_majority(&self) -> Result<(), NoMajority> {
        if self.has_majority() {
            return Ok(());
        }
        Err(NoMajority {
            responding: self.responding(),
            voters: self.voters.len(),
            silent: self.names(|voter| !voter.responds),
        })
    }

    /// For tests: the voters `s0`, `s1` and so on. `r` responds, `d` is down, `l` has lost its data.
    #[cfg(any(test, feature = "testing"))]
    #[must_use]
    pub fn of(states: &str) -> Quorum {
        let voter = |(number, state)| Voter {
            node: format!("s{number}"),
            responds: state == 'r',
            lost_data: state == 'l',
            ..Voter::default()
        };
        Quorum {
            voters: states.chars().enumerate().map(voter).collect(),
            ..Quorum::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_voter_may_go_if_the_rest_have_a_majority() {
        for (states, may_go) in [
            ("rrr", true),
            ("rrd", false),
            ("drr", true),
            ("rr", true),
            ("rrrd", true),
            ("rrrrd", true),
            ("rrrdd", false),
            ("r", false),
        ] {
            let after = Quorum::of(states).without(|voter| voter.node == "s0");
            assert_eq!(after.ensure_majority().is_ok(), may_go, "{states}");
        }

        let refusal = Quorum::of("rd").ensure_majority().unwrap_err().to_string();
        assert!(refusal.contains("1 of the then 2") && refusal.contains("start s1;"));
    }

    #[test]
    fn a_majority_is_lost_only_with_its_data() {
        for (states, is_lost) in [("rdd", false), ("rdl", false), ("rll", true), ("", false)] {
            assert_eq!(Quorum::of(states).is_lost(), is_lost, "{states}");
        }
    }
}
