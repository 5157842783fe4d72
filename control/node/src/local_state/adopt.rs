//! Finds the entries of a data directory without local state, in its copy of the registry. Pure.

use callboard_cluster::identity::CONSUL_SERVICE;
use callboard_proto::bridge::BRIDGE;
use callboard_proto::check::CheckOwner;
use callboard_proto::instance::STARTED_META;
use callboard_proto::{Instance, InstanceId, NodeName};
use callboard_registry::Registry;

use super::entry::{Entry, Key, Registered, Writer, is_of_agent};

/// The services and checks on a node that were registered with its agent, as far as the rows show
/// it.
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
    let services = registry.instances_on(node).filter(|instance| {
        let external = registry
            .checks_of(node, &instance.id)
            .any(|check| check.owner == CheckOwner::Catalog);
        !external && may_be_of_agent(instance)
    });
    let services = services.filter_map(|instance| registry.registration(node, &instance.id));
    let services = services.map(|instance| {
        (
            Key::Service(instance.id.clone()),
            entry(Some(instance.clone()), of_agent(&instance.id)),
        )
    });
    let checks = of_agent(&InstanceId::none()).into_iter();
    services
        .chain(checks.map(|check| (Key::Check(check.id.clone()), entry(None, vec![check]))))
        .collect()
}

fn may_be_of_agent(instance: &Instance) -> bool {
    instance.service.as_str() != CONSUL_SERVICE
        && !registers_itself(instance)
        && !is_mirrored(instance)
}

/// Whether the bridge wrote the row, while the host ran Consul.
pub(super) fn is_mirrored(instance: &Instance) -> bool {
    instance.meta.get(BRIDGE).is_some()
}

/// Whether an application keeps the instance registered. Rows of earlier releases show it only if
/// the SDK registered them.
pub(super) fn registers_itself(instance: &Instance) -> bool {
    instance.is_of_application() || instance.meta.get(STARTED_META).is_some()
}
