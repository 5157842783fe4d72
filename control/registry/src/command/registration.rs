//! Registrations in the catalog, and options of deregistrations.

use callboard_proto::Node;
use callboard_proto::check::CheckOwner;
use callboard_proto::keeper::Keeper;
use serde::{Deserialize, Serialize};

use crate::row::{DetailList, HasRows, InstanceRow, NewCheckRow};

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
    pub instance: Option<InstanceRow>,
    /// The checks.
    pub checks: Vec<NewCheckRow>,
    /// Whether to remove checks of the instance that are not listed.
    pub checks_replace: bool,
}

impl Registration {
    /// Records that an application keeps the instance and the checks registered, not the agent of
    /// the node.
    pub fn set_of_application(&mut self) {
        if let Some(instance) = &mut self.instance {
            instance.details.keeper = Keeper::Application;
        }
        for new in &mut self.checks {
            // A stored row has no room for the keeper of other checks.
            if new.check.owner == CheckOwner::Agent && new.details.reader.is_none() {
                new.details.keeper = Keeper::Application;
            }
        }
    }
}

impl HasRows for Registration {
    fn list_details(&self, list: &mut DetailList) {
        self.instance.list_details(list);
        self.checks.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.instance.take_details(list);
        self.checks.take_details(list);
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
