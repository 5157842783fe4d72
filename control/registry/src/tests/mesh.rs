//! Virtual addresses: a service has one while it has mesh instances, and keeps it while one of them stays as it is.

use std::net::Ipv4Addr;
use std::sync::Arc;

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

/// Stored logs rely on this order, too.
#[test]
fn a_changed_instance_leaves_before_it_joins_again() {
    let mut registry = Registry::default();
    for command in [mesh_instance("a", "db"), mesh_instance("b", "web"), deregister("a"), mesh_instance("b", "web")] {
        apply(&mut registry, command);
    }
    assert_eq!(address(&registry, "web"), Some(Ipv4Addr::new(240, 0, 0, 2)), "a repetition changes nothing");
    apply(&mut registry, mesh_instance("b", "WEB"));
    assert_eq!(address(&registry, "web"), Some(Ipv4Addr::new(240, 0, 0, 1)));
}

proptest! {
    #[test]
    fn an_address_is_stable_while_a_mesh_instance_stays(history in history()) {
        let mut registry = Registry::default();
        for command in history {
            let before = registry.clone();
            apply(&mut registry, command);
            for service in ["svc0", "svc1", "svc2"].map(|name| ServiceName::parse(name).unwrap()) {
                let was_there = |row| before.mesh_service(&service).any(|(_, earlier)| Arc::ptr_eq(earlier, row));
                if registry.mesh_service(&service).any(|(_, row)| was_there(row)) {
                    prop_assert_eq!(registry.virtual_address(&service), before.virtual_address(&service), "{}", service);
                }
            }
        }
    }
}
