//! Virtual addresses: a service has one while it has mesh instances, and keeps it.

use std::net::Ipv4Addr;

use super::*;
use crate::{DecisionCommand, DecisionVerb, RowVerb, TxnOp};

fn mesh_instance(id: &str, destination: &str) -> Command {
    let instance = Instance {
        id: InstanceId::parse(id).unwrap(),
        service: ServiceName::parse("proxy").unwrap(),
        kind: "connect-proxy".into(),
        proxy: format!("{{\"DestinationServiceName\":\"{destination}\"}}").into(),
        ..Instance::default()
    };
    let node = Node {
        name: node_name(0),
        ..Node::default()
    };
    let checks = Vec::new();
    let node_update = NodeUpdate::Put;
    let instance = Some(instance);
    Command::Register(Box::new(Registration {
        node,
        node_update,
        instance: instance.map(Into::into),
        checks: NewCheckRow::all(checks),
        checks_replace: false,
    }))
}

fn deregister(id: &str) -> Command {
    let id = InstanceId::parse(id).unwrap();
    Command::DeregisterInstance {
        node: node_name(0),
        id,
        prune: Prune::Keep,
        missing: Missing::Ignore,
    }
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
    assert_eq!(
        address(&registry, "proxy"),
        None,
        "proxies themselves have no mesh instances"
    );
    apply(&mut registry, deregister("a"));
    assert_eq!(
        address(&registry, "web"),
        Some(Ipv4Addr::new(240, 0, 0, 1)),
        "one mesh instance remains"
    );
    apply(&mut registry, mesh_instance("c", "api"));
    assert_eq!(address(&registry, "web"), None);
    assert_eq!(address(&registry, "api"), Some(Ipv4Addr::new(240, 0, 0, 1)));
    apply(
        &mut registry,
        Command::DeregisterNode { node: node_name(0) },
    );
    assert_eq!(
        (address(&registry, "api"), address(&registry, "db")),
        (None, None)
    );
    assert_eq!(registry.verify(), Ok(()));
}

/// Moves a registration to a node. All such nodes have one id, so a new name replaces the node.
fn on(name: &str, mut command: Command) -> Command {
    let Command::Register(registration) = &mut command else {
        unreachable!()
    };
    registration.node = Node {
        name: NodeName::parse(name).unwrap(),
        id: "same".into(),
        ..Node::default()
    };
    command
}

/// `web` has the second address and one mesh instance, `b` on the node `old`. The first address is
/// free.
fn with_free_lower_address() -> Registry {
    let mut registry = Registry::default();
    for command in [
        mesh_instance("a", "db"),
        on("old", mesh_instance("b", "web")),
        deregister("a"),
    ] {
        apply(&mut registry, command);
    }
    registry
}

fn set_op(id: &str, destination: &str) -> TxnOp {
    let Command::Register(registration) = mesh_instance(id, destination) else {
        unreachable!()
    };
    let instance = registration.instance.unwrap();
    TxnOp::Instance(
        node_name(0),
        instance.id.clone(),
        RowVerb::Set(Box::new(instance.fields), None),
    )
}

fn delete_op() -> TxnOp {
    TxnOp::Instance(
        NodeName::parse("old").unwrap(),
        InstanceId::parse("b").unwrap(),
        RowVerb::Delete(None),
    )
}

/// The ways to replace the only mesh instance of `web` in one command.
fn replacements() -> [Command; 5] {
    let node = NodeName::parse("old").unwrap();
    let instance = InstanceId::parse("b").unwrap();
    let verb = DecisionVerb::Weigh {
        passing: 7,
        warning: None,
        forget_after: std::time::Duration::ZERO,
    };
    [
        on("old", mesh_instance("b", "WEB")),
        on("new", mesh_instance("b", "web")),
        Command::Txn(vec![delete_op(), set_op("c", "web")]),
        Command::Txn(vec![
            TxnOp::Node(node.clone(), RowVerb::Delete(None)),
            set_op("c", "web"),
        ]),
        Command::Decide(DecisionCommand {
            node,
            instance,
            verb,
        }),
    ]
}

#[test]
fn replacing_the_only_mesh_instance_keeps_the_address() {
    for command in replacements() {
        let mut registry = with_free_lower_address();
        let before = registry.index();
        apply(&mut registry, command.clone().keeping_addresses());
        assert!(registry.index() > before, "{command:?}");
        assert_eq!(
            address(&registry, "web"),
            Some(Ipv4Addr::new(240, 0, 0, 2)),
            "{command:?}"
        );
    }
}

/// Stored logs rely on this.
#[test]
fn a_plain_command_assigns_the_lowest_free_address_again() {
    for command in replacements() {
        let mut registry = with_free_lower_address();
        apply(
            &mut registry,
            on("old", mesh_instance("b", "web")).keeping_addresses(),
        );
        apply(&mut registry, command.clone());
        assert_eq!(
            address(&registry, "web"),
            Some(Ipv4Addr::new(240, 0, 0, 1)),
            "{command:?}"
        );
    }
}

#[test]
fn no_other_service_takes_the_address_during_a_transaction() {
    let mut registry = with_free_lower_address();
    let ops = vec![
        delete_op(),
        set_op("c", "db"),
        set_op("d", "api"),
        set_op("e", "web"),
    ];
    apply(&mut registry, Command::Txn(ops).keeping_addresses());
    assert_eq!(
        ["db", "web", "api"].map(|service| address(&registry, service).unwrap().octets()[3]),
        [1, 2, 3]
    );
}

#[test]
fn an_address_is_free_after_the_command_that_removed_its_last_instance() {
    let mut registry = with_free_lower_address();
    for command in [
        on("old", mesh_instance("b", "api")),
        mesh_instance("c", "db"),
    ] {
        apply(&mut registry, command.keeping_addresses());
    }
    assert_eq!(
        (address(&registry, "web"), address(&registry, "db")),
        (None, Some(Ipv4Addr::new(240, 0, 0, 2)))
    );
}

proptest! {
    #[test]
    fn an_address_is_stable_while_mesh_instances_exist(history in history()) {
        let mut registry = Registry::default();
        for command in history {
            let replaces = matches!(command, Command::Restore(_));
            let before = registry.clone();
            apply(&mut registry, command.keeping_addresses());
            prop_assert_eq!(registry.verify_mesh(), Ok(()));
            for service in ["svc0", "svc1", "svc2"] {
                if let (Some(before), Some(now)) = (address(&before, service), address(&registry, service)) {
                    prop_assert!(replaces || now == before, "{}", service);
                }
            }
        }
    }
}
