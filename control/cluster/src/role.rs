//! The three roles of a node.

use crate::handle::Cluster;

/// What a node is in its datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It can vote and lead, and has the links to other datacenters.
    Server,
    /// It has a copy of the registry, and the leader checks its writes.
    ReadReplica,
    /// [`Cluster::registry`] has the rows of its own node only, and the leader checks its writes.
    ClientAgent,
}

impl Cluster {
    /// The role of this node.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.forwarder.feed {
            Some(_) => Role::ClientAgent,
            None if self.shared.local.is_server() => Role::Server,
            None => Role::ReadReplica,
        }
    }

    /// Whether the role is [`Role::Server`].
    #[must_use]
    pub fn is_server(&self) -> bool {
        self.role() == Role::Server
    }

    /// Whether the role is [`Role::ClientAgent`].
    #[must_use]
    pub fn is_client_agent(&self) -> bool {
        self.role() == Role::ClientAgent
    }
}
