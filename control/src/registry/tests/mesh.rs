//! Virtual addresses: a service has one while it has mesh instances, and keeps it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::*;

fn mesh_instance(id: &str, destination: &str) -> Command {
    let instance = Instance {
        id: InstanceId::parse(id).unwrap(),
        service: ServiceName::parse("proxy").unwrap(),
        kind: "connect-proxy".into(),
        proxy: format!("{{\"DestinationServiceName\":\"{destination}\"}}").into(),
        ..Instance::default()
    };
    let node = Node { name: node_name(0), ..Node::default() };
    let (checks, node_update) = (Vec::new(), NodeUpdate::Put);
    let instance = Some(instance);
    Command::Register(Box::new(Registration { node, node_update, instance, checks, checks_replace: false }))
}

fn deregister(id: &str) -> Command {
    let id = InstanceId::parse(id).unwrap();
    Command::DeregisterInstance { node: node_name(0), id, prune: Prune::Keep, missing: Missing::Ignore }
}

fn address(registry: &Registry, service: &str) -> Option<Ipv4Addr> {
    registry.virtual_address(&ServiceName::parse(service).unwrap())
}

#[test]
fn a_service_gets_the_lowest_free_address_and_keeps_it() {
    let mut registry = Registry::default();
    for (id, destination) in [("a", "web"), ("b", "db"), ("c", "WEB")] {
        apply(&mut registry, mesh_instance(id, destination));
    }
    assert_eq!(address(&registry, "Web"), Some(Ipv4Addr::new(240, 0, 0, 1)));
    assert_eq!(address(&registry, "db"), Some(Ipv4Addr::new(240, 0, 0, 2)));
    assert_eq!(address(&registry, "proxy"), None, "proxies themselves have no mesh instances");
    apply(&mut registry, deregister("a"));
    assert_eq!(address(&registry, "web"), Some(Ipv4Addr::new(240, 0, 0, 1)), "one mesh instance remains");
    apply(&mut registry, mesh_instance("c", "api"));
    assert_eq!(address(&registry, "web"), None);
    assert_eq!(address(&registry, "api"), Some(Ipv4Addr::new(240, 0, 0, 1)));
    apply(&mut registry, Command::DeregisterNode { node: node_name(0) });
    assert_eq!((address(&registry, "api"), address(&registry, "db")), (None, None));
    assert_eq!(registry.verify(), Ok(()));
}

/// Stored logs rely on this order.
#[test]
fn the_instances_of_a_replaced_node_leave_before_the_new_one_comes() {
    let on = |name: &str, mut command: Command| {
        let Command::Register(registration) = &mut command else { unreachable!() };
        registration.node = Node { name: NodeName::parse(name).unwrap(), id: "same".into(), ..Node::default() };
        command
    };
    let mut registry = Registry::default();
    for command in [mesh_instance("a", "db"), on("old", mesh_instance("b", "web")), deregister("a")] {
        apply(&mut registry, command);
    }
    assert_eq!(address(&registry, "web"), Some(Ipv4Addr::new(240, 0, 0, 2)));
    apply(&mut registry, on("new", mesh_instance("b", "web")));
    assert_eq!(address(&registry, "web"), Some(Ipv4Addr::new(240, 0, 0, 1)));
}

/// The registry without the node that a command replaces, if there is one.
fn without_replaced_node(registry: &Registry, command: &Command) -> Option<Registry> {
    let Command::Register(registration) = command else { return None };
    let Registration { node, node_update: NodeUpdate::Put, .. } = &**registration else { return None };
    let node = registry.namesake(&node.name.folded(), node)?.name.clone();
    let mut without = registry.clone();
    apply(&mut without, Command::DeregisterNode { node });
    Some(without)
}

proptest! {
    #[test]
    fn an_address_is_stable_while_mesh_instances_exist(history in history()) {
        let mut registry = Registry::default();
        let mut before = BTreeMap::<String, _>::new();
        for command in history {
            let replaces = matches!(command, Command::Restore(_));
            if let Some(without) = without_replaced_node(&registry, &command) {
                before.retain(|service, _| address(&without, service).is_some());
            }
            apply(&mut registry, command);
            let now: BTreeMap<_, _> = (0..3)
                .map(|service| format!("svc{service}"))
                .filter_map(|service| Some((service.clone(), address(&registry, &service)?)))
                .collect();
            for (service, address) in &before {
                prop_assert!(replaces || now.get(service).is_none_or(|now| now == address), "{}", service);
            }
            before = now;
        }
    }
}
