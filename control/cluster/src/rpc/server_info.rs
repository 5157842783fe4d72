//! The servers of the Raft cluster and their health, as operators see them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::gossip::MemberStatus;

/// A server of the Raft cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerInfo {
    /// The identity in the Raft log.
    pub raft_id: u64,
    /// The node's UUID.
    pub id: String,
    /// The node name; empty until gossip reports the node.
    pub name: String,
    /// The address of internal requests.
    pub address: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// The last log entry that it is known to store; 0 unless this node leads.
    pub last_index: u64,
}

/// The health of a server, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServerHealth {
    /// The server.
    pub server: ServerInfo,
    /// The status in gossip; `None` when gossip does not list the server.
    pub member: Option<MemberStatus>,
    /// The time since its last response to the leader; `None` when it never responded.
    pub last_contact: Option<Duration>,
    /// The term of the last log entry that it is known to store.
    pub last_term: u64,
    /// Whether it responds and is not far behind the leader's log.
    pub healthy: bool,
    /// When `healthy` last changed, as time since 1970.
    pub since: Duration,
}

/// The health of all servers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Health {
    /// The servers.
    pub servers: Vec<ServerHealth>,
    /// Whether the set of voters is committed, with no change in progress.
    pub settled: bool,
}

impl Health {
    /// Whether every server is healthy.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.servers.iter().all(|row| row.healthy)
    }

    /// How many servers can fail while a quorum remains; 0 while the set of voters is changing.
    #[must_use]
    pub fn tolerance(&self) -> u64 {
        let voters = self.servers.iter().filter(|row| row.server.voter).count();
        let healthy = self
            .servers
            .iter()
            .filter(|row| row.server.voter && row.healthy)
            .count();
        if self.settled {
            healthy.saturating_sub(voters / 2 + 1) as u64
        } else {
            0
        }
    }
}
