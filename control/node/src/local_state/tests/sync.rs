//! What a sync writes and removes, and what it leaves alone.

use callboard_registry::CheckRow;

use super::*;

#[test]
fn an_agent_neither_ends_nor_takes_over_an_operators_decisions() {
    let id = CheckId::parse("_service_maintenance:i1").unwrap();
    let own = Check {
        id: id.clone(),
        definition: None,
        ..check(0, 1, 1)
    };
    let decided = Check {
        notes: "decided".into(),
        ..own.clone()
    };
    let decided = CheckRow::of_application(decided);
    let forget_after = Duration::from_secs(60);
    let remove = Command::DeregisterInstance {
        node: node().name,
        id: instance_id(1),
        prune: Prune::Keep,
        missing: Missing::Ignore,
    };
    for leader in [true, false] {
        let mut host = Host::new();
        host.write(
            &register(Some(instance(1, 80)), vec![own.clone()], false),
            true,
        );
        for verb in [
            DecisionVerb::Maintain {
                check: Box::new(decided.clone()),
                forget_after,
            },
            DecisionVerb::Weigh {
                passing: 9,
                warning: None,
                forget_after,
            },
        ] {
            let decision = DecisionCommand {
                node: node().name,
                instance: instance_id(1),
                verb,
            };
            apply(&mut host.registry, Command::Decide(decision));
        }
        assert!(
            host.entries.missing_in(&host.registry, node).is_empty(),
            "nothing is to be repaired"
        );
        let again = |port| register(Some(instance(1, port)), Vec::new(), true);
        for commands in [vec![again(81)], vec![remove.clone(), again(82)]] {
            for command in &commands {
                host.write(command, leader);
            }
            host.full_sync();
            assert_eq!(
                host.registry
                    .instance(&node().name, "i1")
                    .unwrap()
                    .weights
                    .passing,
                9
            );
            assert_eq!(
                &*host
                    .registry
                    .check(&node().name, id.as_str())
                    .unwrap()
                    .notes,
                "decided"
            );
        }
        host.registry = Registry::default();
        host.sync();
        assert_eq!(
            host.registry
                .instance(&node().name, "i1")
                .unwrap()
                .weights
                .passing,
            1
        );
        assert_eq!(shown(&host.registry), "i1:82");
    }
}

#[test]
fn a_status_reported_during_an_outage_reaches_the_registry() {
    let mut host = Host::new();
    host.write(
        &register(Some(instance(1, 80)), vec![check(1, 1, 10)], false),
        true,
    );
    host.write(&update(1, CheckStatus::Passing), false);
    host.sync();
    let row = host.registry.check(&node().name, "c1").unwrap().clone();
    assert_eq!(
        (row.status, &*row.output),
        (CheckStatus::Passing, "reported")
    );
    // Later changes in the registry, such as an expired TTL, are taken over.
    apply(&mut host.registry, update(1, CheckStatus::Warning));
    host.sync();
    host.registry = Registry::default();
    host.sync();
    assert_eq!(
        host.registry.check(&node().name, "c1").unwrap().status,
        CheckStatus::Warning
    );
}

#[test]
fn what_applications_registered_stays_and_is_not_taken_over() {
    let mut host = Host::new();
    apply(
        &mut host.registry,
        register_as_application(Some(instance(1, 80)), vec![check(1, 1, 10)]),
    );
    // Without a check, of a client other than the SDK.
    apply(
        &mut host.registry,
        register_as_application(Some(instance(3, 80)), Vec::new()),
    );
    host.write(&register(Some(instance(2, 80)), Vec::new(), false), true);
    host.write(&update(1, CheckStatus::Passing), true);
    // Checks of the node and of a service of the agent, such as maintenance mode.
    apply(
        &mut host.registry,
        register_as_application(None, vec![check(3, 0, 10), check(2, 2, 10)]),
    );
    let before = shown(&host.registry);
    host.full_sync();
    assert_eq!(shown(&host.registry), before);
    host.write(&register(Some(instance(2, 81)), Vec::new(), false), true);
    host.registry = Registry::default();
    host.full_sync();
    assert_eq!(shown(&host.registry), "i2:81");
}

#[test]
fn an_agent_that_lost_its_data_folder_removes_its_services_but_not_those_of_the_sdk() {
    let mut host = Host::new();
    let of_sdk = Meta::from(BTreeMap::from([(
        Text::from("callboard-started"),
        Text::from("1"),
    )]));
    // Registered by an earlier release, which did not mark what applications registered.
    let sdk = Instance {
        meta: of_sdk,
        ..instance(1, 80)
    };
    host.write(&register(Some(sdk), vec![check(1, 1, 10)], false), true);
    host.write(
        &register(Some(instance(2, 80)), vec![check(2, 2, 10)], false),
        true,
    );
    host.write(&register(None, vec![check(3, 0, 10)], false), true);
    host.entries = Entries::new(node().name, BTreeMap::new());
    host.full_sync();
    assert_eq!(shown(&host.registry).split(' ').next(), Some("i1:80,"));
    assert_eq!(host.registry.checks_on(&node().name).count(), 1);
}

#[test]
fn the_entries_of_the_node_itself_stay() {
    let mut host = Host::new();
    let registration = Registration {
        node: node(),
        node_update: NodeUpdate::Put,
        instance: Some(server_instance(8300).into()),
        checks: vec![alive_check(&node().name)],
        checks_replace: false,
    };
    apply(
        &mut host.registry,
        Command::Register(Box::new(registration)),
    );
    let before = shown(&host.registry);
    apply(
        &mut host.registry,
        register_in_catalog(Some(instance(1, 80)), vec![check(1, 1, 1), check(2, 0, 1)]),
    );
    host.full_sync();
    assert_eq!(shown(&host.registry), before);
}

#[test]
fn services_on_other_nodes_are_not_touched() {
    let mut host = Host::new();
    let Command::Register(mut external) = register(Some(instance(1, 80)), Vec::new(), false) else {
        unreachable!()
    };
    external.node.name = NodeName::parse("host-2").unwrap();
    apply(&mut host.registry, Command::Register(external));
    host.full_sync();
    assert_eq!(
        host.registry
            .instances_on(&NodeName::parse("host-2").unwrap())
            .count(),
        1
    );
}

#[test]
fn services_that_are_kept_for_a_leader_are_known() {
    let mut host = Host::new();
    // A configuration file defines what the registry still has from the last run.
    apply(
        &mut host.registry,
        register(Some(instance(1, 80)), vec![check(1, 1, 10)], false),
    );
    host.write(
        &register(Some(instance(1, 80)), vec![check(1, 1, 10)], false),
        false,
    );
    assert!(host.entries.unknown_in(&host.registry).is_empty());
}

#[test]
fn the_registry_stands_for_the_effect_only_of_a_new_service_that_it_has_unchanged() {
    let empty = Registry::default();
    let command = register(Some(instance(1, 80)), vec![check(1, 1, 10)], false);
    let written = after(&empty, &command).unwrap();
    let rows = added(&empty, &command, &written).unwrap();
    let mut entries = Host::new().entries;
    assert_eq!(
        [entries.add(rows.clone()), entries.add(rows)],
        [Some(Key::Service(instance_id(1))), None]
    );
    assert!(
        added(&written, &command, &written).is_none(),
        "this node may know more checks of it"
    );
    assert!(
        added(&empty, &command, &empty).is_none(),
        "another client removed it meanwhile"
    );
    for (port, checks) in [
        (81, vec![check(1, 1, 10)]),
        (80, vec![check(1, 1, 20)]),
        (80, vec![check(2, 1, 10)]),
    ] {
        let changed = after(&written, &register(Some(instance(1, port)), checks, false)).unwrap();
        assert!(
            added(&empty, &command, &changed).is_none(),
            "another client changed it meanwhile"
        );
    }
}
