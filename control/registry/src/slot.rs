//! Reads the slots of instances.

use callboard_proto::{Instance, NodeName};

use crate::state::Registry;

impl Registry {
    /// The slot of an instance within its service.
    #[must_use]
    pub fn slot(&self, node: &NodeName, instance: &Instance) -> Option<u32> {
        self.slots
            .get(&instance.service, &(node.folded(), instance.id.clone()))
    }
}
