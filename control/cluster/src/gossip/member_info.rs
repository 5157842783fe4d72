//! What a member states about itself; gossip spreads it as the member's identity.
//!
//! The values are fixed while the process runs, except the incarnation: it grows when the process
//! starts again, and when the member refutes that it is down. Of two members with the same name,
//! gossip keeps the one with the higher incarnation.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The role of a member in the Raft cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRole {
    /// A voter, or a learner that becomes one when it has caught up.
    Server {
        /// Whether it is configured to start a cluster alone.
        bootstrap: bool,
        /// The number of servers that it is configured to start a cluster with
        /// (`bootstrap_expect`); 0 when not set.
        expect: u32,
    },
    /// A learner that never votes.
    Client,
}

/// A member, as it describes itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The node name.
    pub name: String,
    /// The node's UUID.
    pub node_id: String,
    /// The datacenter.
    pub datacenter: String,
    /// The address of gossip.
    pub gossip: SocketAddr,
    /// The address of internal requests.
    pub rpc: SocketAddr,
    /// The wide-area gossip port, which is only shown.
    pub wan_port: u16,
    /// The node's identity in the Raft log.
    pub raft_id: u64,
    /// The role.
    pub role: MemberRole,
    /// Orders the starts of the node: the time of the start in milliseconds since 1970, or one
    /// more than the highest incarnation that other members know; incremented with each
    /// refutation.
    pub incarnation: u64,
}

impl MemberInfo {
    /// Whether the member is a server.
    #[must_use]
    pub fn is_server(&self) -> bool {
        matches!(self.role, MemberRole::Server { .. })
    }

    /// The name in lower case, by which members are compared.
    #[must_use]
    pub fn folded_name(&self) -> String {
        self.name.to_ascii_lowercase()
    }
}

impl foca::Identity for MemberInfo {
    type Addr = String;

    fn renew(&self) -> Option<MemberInfo> {
        Some(MemberInfo {
            incarnation: self.incarnation + 1,
            ..self.clone()
        })
    }

    fn addr(&self) -> String {
        self.folded_name()
    }

    fn win_addr_conflict(&self, adversary: &MemberInfo) -> bool {
        self.incarnation > adversary.incarnation
    }
}
