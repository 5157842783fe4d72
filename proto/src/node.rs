//! A node (a host), as the registry stores it.

use serde::{Deserialize, Serialize};

use crate::index::Index;
use crate::name::NodeName;
use crate::text::{Meta, Text};

/// A node row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// A UUID, or empty for a node registered without one.
    pub id: Text,
    /// The name, in the case of its registration.
    pub name: NodeName,
    /// The address of the node, and of instances without their own.
    pub address: Text,
    /// Addresses by network: `lan`, `wan`, `lan_ipv4`, …
    pub tagged_addresses: Meta,
    /// Arbitrary key-value metadata.
    pub meta: Meta,
    /// When the node was first registered.
    pub created: Index,
    /// When the row last changed.
    pub modified: Index,
}

impl Node {
    /// Returns whether the rows are equal apart from their indexes.
    #[must_use]
    pub fn same_as(&self, other: &Node) -> bool {
        self.id == other.id
            && self.name == other.name
            && self.address == other.address
            && self.tagged_addresses == other.tagged_addresses
            && self.meta == other.meta
    }
}
