//! Finds the entries of a data folder without local state, in its copy of the registry. Pure.

use callboard_cluster::identity::CONSUL_SERVICE;
use callboard_proto::check::CheckOwner;
use callboard_proto::instance::STARTED_META;
use callboard_proto::{Instance, InstanceId, NodeName};
use callboard_registry::{Command, Registry};

use super::entry::{Entry, Key, Registered, Writer, is_of_agent};

/// The services and checks on a node that were registered with its agent, as far as the rows show it.
pub(super) fn registered_on(registry: &Registry, node: &NodeName) -> Vec<(Key, Entry)> {
    let entry = |instance, checks| {
        Entry::Registered(Registered { instance, checks, newer: Default::default(), writer: Writer::Client })
    };
    let of_agent = |id: &InstanceId| -> Vec<_> {
        registry.checks_of(node, id).filter(|check| is_of_agent(check)).cloned().collect()
    };
    let services = registry.instances_on(node).filter(|instance| {
        let external = registry.checks_of(node, &instance.id).any(|check| check.owner == CheckOwner::Catalog);
        !external && may_be_of_agent(instance)
    });
    let services = services.filter_map(|instance| registry.registration(node, &instance.id));
    let services = services
        .map(|instance| (Key::Service(instance.id.clone()), entry(Some(instance.clone()), of_agent(&instance.id))));
    let checks = of_agent(&InstanceId::none()).into_iter();
    services.chain(checks.map(|check| (Key::Check(check.id.clone()), entry(None, vec![check])))).collect()
}

/// Whether a command registers only a service that the registry lacks and its checks, which [`registered_on`] would find.
pub(super) fn is_new_service(command: &Command, registry: &Registry) -> bool {
    let Command::Register(registration) = command else { return false };
    registration.instance.as_ref().is_some_and(|instance| {
        may_be_of_agent(instance)
            && registration.checks.iter().all(|new| new.check.instance == instance.id && is_of_agent(&new.check))
            && registry.instance(&registration.node.name, instance.id.as_str()).is_none()
    })
}

fn may_be_of_agent(instance: &Instance) -> bool {
    instance.service.as_str() != CONSUL_SERVICE && !registers_itself(instance)
}

/// Whether an application keeps the instance registered. Rows of earlier releases show it only if the SDK registered them.
pub(super) fn registers_itself(instance: &Instance) -> bool {
    instance.is_of_application() || instance.meta.get(STARTED_META).is_some()
}
