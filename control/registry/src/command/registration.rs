//! Registrations in the catalog, and options of deregistrations.

use callboard_proto::api::check::NewCheck;
use callboard_proto::{Instance, Node};
use serde::{Deserialize, Serialize};

/// How the node of a registration is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeUpdate {
    /// The row is replaced.
    Put,
    /// The row is created if it does not exist.
    Ensure,
    /// The row must exist and is not changed.
    Skip,
}

/// A node, an instance and checks, written together.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    /// The node; only its name is used with [`NodeUpdate::Skip`].
    pub node: Node,
    /// How it is written.
    pub node_update: NodeUpdate,
    /// The instance.
    pub instance: Option<Instance>,
    /// The checks.
    pub checks: Vec<NewCheck>,
    /// Whether to remove checks of the instance that are not listed.
    pub checks_replace: bool,
}

impl Registration {
    /// Records that an application keeps the instance and the checks registered, not the agent of
    /// the node.
    pub fn set_of_application(&mut self) {
        self.instance
            .iter_mut()
            .for_each(Instance::set_of_application);
        self.checks
            .iter_mut()
            .for_each(|new| new.check.set_of_application());
    }
}

/// Whether an empty node is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Prune {
    /// The node is kept.
    Keep,
    /// A node without instances and checks is removed.
    EmptyNode,
}

/// How the removal of a missing row is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Missing {
    /// As a success.
    Ignore,
    /// As an error.
    Refuse,
}
