//! Finds the entries of a data directory without local state, in its copy of the registry. Pure.

use callboard_common::consul::CONSUL_SERVICE;
use callboard_proto::bridge::BRIDGE;
use callboard_proto::check::CheckOwner;
use callboard_proto::instance::STARTED_META;
use callboard_proto::{InstanceId, NodeName};
use callboard_registry::{InstanceRow, Registry};

use super::entry::{Entry, Key, Registered, Writer, is_of_agent};

/// Rebuilds the entries of an agent's local state from the registry, for when its own files are
/// missing or incomplete. Returns the services and checks on `node` that, as far as their rows
/// show, were registered with the agent.
pub(super) fn registered_on(registry: &Registry, node: &NodeName) -> Vec<(Key, Entry)> {
    let entry = |instance, checks| {
        Entry::Registered(Registered {
            instance,
            checks,
            newer: Default::default(),
            writer: Writer::Client,
        })
    };
    let of_agent = |id: &InstanceId| -> Vec<_> {
        registry
            .checks_of(node, id)
            .filter(|check| is_of_agent(check))
            .cloned()
            .collect()
    };

    // A service with a check from the catalog API was itself registered through that API, and not
    // with the agent.
    let has_catalog_check = |id: &InstanceId| {
        let mut checks = registry.checks_of(node, id);
        checks.any(|check| check.owner == CheckOwner::Catalog)
    };
    let services = registry
        .instances_on(node)
        .filter(|instance| !has_catalog_check(&instance.id) && may_be_of_agent(instance))
        .filter_map(|instance| registry.registration(node, &instance.id))
        .map(|instance| {
            let key = Key::Service(instance.id.clone());
            (key, entry(Some(instance.clone()), of_agent(&instance.id)))
        });

    let node_checks = of_agent(&InstanceId::none())
        .into_iter()
        .map(|check| (Key::Check(check.id.clone()), entry(None, vec![check])));
    services.chain(node_checks).collect()
}

fn may_be_of_agent(instance: &InstanceRow) -> bool {
    instance.service.as_str() != CONSUL_SERVICE
        && !registers_itself(instance)
        && !is_mirrored(instance)
}

/// Whether the bridge wrote the row, while the host ran Consul.
pub(super) fn is_mirrored(instance: &InstanceRow) -> bool {
    instance.meta.get(BRIDGE).is_some()
}

/// Whether an application keeps the instance registered. Rows of earlier releases show it only if
/// the SDK registered them.
pub(super) fn registers_itself(instance: &InstanceRow) -> bool {
    instance.is_of_application() || instance.meta.get(STARTED_META).is_some()
}
