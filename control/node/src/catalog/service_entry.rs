//! An instance as the health endpoints show it. xDS filters and weighs instances in the same form.

use std::sync::Arc;

use callboard_proto::api::catalog::{NodeService, NodeShown};
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::watched_entry::WatchedEntry;
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, Instance, InstanceId, Node};
use callboard_registry::{CheckRow, InstanceRow, Registry};

/// An instance with its node and the checks of both.
#[must_use]
pub fn service_entry(
    registry: &Registry,
    node: &Arc<Node>,
    instance: &Arc<InstanceRow>,
    datacenter: &Text,
) -> ServiceEntry {
    ServiceEntry {
        node: NodeShown::of(node, datacenter),
        service: NodeService::of(instance),
        checks: instance_checks(registry, node, instance)
            .map(|check| HealthCheck::of(check))
            .collect(),
    }
}

/// Adds to the row of an instance why it is critical.
#[must_use]
pub fn watched_entry(
    registry: &Registry,
    node: &Node,
    instance: &Instance,
    entry: ServiceEntry,
) -> WatchedEntry {
    let mut watched = WatchedEntry::from(entry);
    watched.conditions = instance_checks(registry, node, instance)
        .filter(|check| check.status == CheckStatus::Critical)
        .map(|check| (check.id.clone(), check.details.condition))
        .collect();
    watched
}

/// The checks of a node, then those of an instance on it.
pub fn instance_checks<'a>(
    registry: &'a Registry,
    node: &Node,
    instance: &Instance,
) -> impl Iterator<Item = &'a Arc<CheckRow>> + use<'a> {
    registry
        .checks_of(&node.name, &InstanceId::none())
        .chain(registry.checks_of(&node.name, &instance.id))
}
