//! The instances on one node, as its agent lists them.

use std::sync::Arc;

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::NodeName;
use callboard_registry::{InstanceRow, Registry};

/// All instances on a node except those of the control node itself.
pub(crate) fn local<'a>(
    registry: &'a Registry,
    node: &NodeName,
) -> impl Iterator<Item = &'a Arc<InstanceRow>> {
    registry
        .instances_on(node)
        .filter(|instance| instance.service.as_str() != CONSUL_SERVICE)
}

pub(crate) fn unknown_instance(id: &str) -> String {
    format!(
        "Unknown service ID {id:?}. Ensure that the service ID is passed, not the service name."
    )
}
