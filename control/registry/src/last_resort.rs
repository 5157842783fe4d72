//! Tells whether callers still need an instance that the registry hears nothing from.

use callboard_proto::check::SERF_HEALTH;
use callboard_proto::condition::Cause;
use callboard_proto::{CheckStatus, Instance, InstanceId, NodeName};

use crate::state::Registry;

impl Registry {
    /// Whether no check of an instance is critical; of the node itself when the instance is none.
    #[must_use]
    pub fn passes(&self, node: &NodeName, instance: &InstanceId) -> bool {
        let mut checks = self.checks_of(node, instance);
        checks.all(|check| check.status != CheckStatus::Critical)
    }

    /// Whether one of these checks is critical for another reason than silence.
    #[must_use]
    pub fn has_said_no(&self, node: &NodeName, instance: &InstanceId) -> bool {
        self.checks_of(node, instance).any(|check| {
            check.status == CheckStatus::Critical
                && check.details.condition.cause != Cause::Expired
                && check.id.as_str() != SERF_HEALTH
        })
    }

    /// The node of each healthy instance that has the service and all the tags of `instance`.
    pub fn nodes_of_stand_ins<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> impl Iterator<Item = &'a NodeName> {
        self.service(&instance.service)
            .filter(|(node, peer)| {
                instance.tags.iter().all(|tag| peer.tags.contains(tag))
                    && self.passes(&node.name, &peer.id)
                    && self.passes(&node.name, &InstanceId::none())
            })
            .map(|(node, _)| &node.name)
    }
}
