//! What an agent takes over after a kill, a restart or an upgrade.

use callboard_registry::CheckRow;

use super::*;

#[test]
fn a_write_that_only_the_registry_has_after_a_kill_stays() {
    let mut host = Host::new();
    host.write(
        &register(Some(instance(1, 80)), vec![check(1, 1, 10)], false),
        true,
    );
    host.write(&register(Some(instance(2, 80)), Vec::new(), false), true);
    host.write(&register(Some(instance(2, 82)), Vec::new(), false), false);
    apply(
        &mut host.registry,
        register(Some(instance(1, 81)), vec![check(1, 1, 11)], false),
    );
    assert_eq!(
        host.entries.take_over_newer(&host.registry),
        [Key::Service(instance(1, 81).id)],
        "to be stored"
    );
    host.sync();
    assert_eq!(
        shown(&host.registry).split(", c1").next(),
        Some("i1:81, i2:82")
    );
}

/// Writes whose end was not stored: the registry has them, or a kill came first.

#[test]
fn interrupted_writes_are_taken_over_as_far_as_the_registry_has_them() {
    let remove_instance = |id| Command::DeregisterInstance {
        node: node().name,
        id: instance_id(id),
        prune: Prune::Keep,
        missing: Missing::Ignore,
    };
    let remove_check = |id| Command::DeregisterCheck {
        node: node().name,
        id: check(id, 0, 1).id,
        missing: Missing::Ignore,
    };
    let before = [
        register(
            Some(instance(1, 80)),
            vec![check(1, 1, 10), check(2, 1, 10)],
            false,
        ),
        register(None, vec![check(4, 0, 10)], false),
    ];
    let interrupted = [
        register(Some(instance(2, 80)), vec![check(3, 2, 10)], false),
        register(Some(instance(1, 80)), vec![check(1, 1, 11)], false),
        register(None, vec![check(0, 1, 10)], false),
        register(None, vec![check(4, 0, 11)], false),
        remove_instance(1),
        remove_check(2),
        remove_check(4),
    ];
    for command in interrupted {
        for reached in [true, false] {
            let mut host = Host::new();
            for command in &before {
                host.write(command, true);
            }
            if reached {
                apply(&mut host.registry, command.clone());
            }
            let expected = shown(&host.registry);
            let changed = host.entries.take_over(
                &[Attempt::of(&command, &Writer::Client).unwrap()],
                &host.registry,
            );
            assert_eq!(
                changed.len(),
                usize::from(reached),
                "to be stored: {command:?}"
            );
            host.full_sync();
            assert_eq!(
                shown(&host.registry),
                expected,
                "reached the registry: {reached}: {command:?}"
            );
        }
    }
}

#[test]
fn what_the_copy_of_an_earlier_release_lacked_is_taken_over_from_the_leader() {
    let mut host = Host::new();
    host.write(&register(Some(instance(1, 80)), Vec::new(), false), true);
    host.write(&register(Some(instance(2, 80)), Vec::new(), false), true);
    let gone = Command::DeregisterInstance {
        node: node().name,
        id: instance_id(2),
        prune: Prune::Keep,
        missing: Missing::Ignore,
    };
    host.write(&gone, false);
    apply(
        &mut host.registry,
        register(Some(instance(3, 80)), vec![check(3, 3, 10)], false),
    );
    let adopted = host
        .entries
        .adopt(registered_on(&host.registry, &node().name));
    assert_eq!(
        adopted,
        [Key::Service(instance_id(3))],
        "neither what is known nor what was deregistered"
    );
    host.full_sync();
    assert_eq!(
        shown(&host.registry).split(", c3").next(),
        Some("i1:80, i3:80")
    );
}

#[test]
fn an_older_data_folder_yields_what_its_agent_registered() {
    let mut registry = Registry::default();
    let named = |id: u8, service: &str| Instance {
        service: ServiceName::parse(service).unwrap(),
        ..instance(id, 1)
    };
    let of_sdk = Meta::from(BTreeMap::from([(
        Text::from("callboard-started"),
        Text::from("1"),
    )]));
    apply(
        &mut registry,
        register(Some(named(1, "web")), vec![check(1, 1, 10)], false),
    );
    apply(
        &mut registry,
        register(Some(named(2, "consul")), Vec::new(), false),
    );
    apply(
        &mut registry,
        register(
            Some(Instance {
                meta: of_sdk,
                ..named(3, "app")
            }),
            Vec::new(),
            false,
        ),
    );
    apply(
        &mut registry,
        register_as_application(
            Some(named(6, "script")),
            vec![check(6, 6, 10), check(7, 0, 10)],
        ),
    );
    let external = Check {
        owner: CheckOwner::Catalog,
        ..check(4, 1, 10)
    };
    let serf_health = Check {
        instance: InstanceId::none(),
        ..external.clone()
    };
    apply(
        &mut registry,
        register(
            Some(named(4, "external")),
            vec![Check {
                instance: instance_id(4),
                ..external
            }],
            false,
        ),
    );
    apply(
        &mut registry,
        register(
            None,
            vec![
                check(5, 0, 10),
                Check {
                    id: CheckId::parse("serfHealth").unwrap(),
                    ..serf_health
                },
            ],
            false,
        ),
    );
    let keys: Vec<Key> = registered_on(&registry, &node().name)
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    assert_eq!(
        keys,
        [Key::Service(instance_id(1)), Key::Check(check(5, 0, 10).id)]
    );
}

#[test]
fn after_a_restart_only_a_recent_heartbeat_counts() {
    let mut host = Host::new();
    host.write(
        &register(Some(instance(1, 80)), vec![check(1, 1, 10)], false),
        true,
    );
    host.write(&update(1, CheckStatus::Passing), true);
    let stored = host.entries.get(&Key::Service(instance_id(1))).unwrap();
    for (stopped, expected) in [
        (Some(3), CheckStatus::Passing),
        (Some(11), CheckStatus::Critical),
        (None, CheckStatus::Critical),
    ] {
        let mut entry = stored.clone();
        entry.restart(stopped.map(Duration::from_secs));
        let Entry::Registered(registered) = entry else {
            panic!("it is registered")
        };
        let statuses: Vec<_> = registered
            .checks
            .iter()
            .map(|check: &Arc<CheckRow>| check.status)
            .collect();
        assert_eq!(statuses, [expected], "{stopped:?}");
    }
}

#[test]
fn an_interrupted_burst_takes_over_its_services_and_no_others() {
    let mut host = Host::new();
    apply(
        &mut host.registry,
        register(Some(instance(1, 80)), Vec::new(), false),
    );
    let writer = Writer::Token("own".into());
    let burst = Attempt {
        keys: Vec::new(),
        removes: false,
        writer: writer.clone(),
        after: Some(host.registry.index()),
    };
    let commands = [
        register(Some(instance(2, 80)), vec![check(2, 2, 10)], false),
        register_in_catalog(Some(instance(3, 80)), vec![check(3, 3, 10)]),
        register_as_application(Some(instance(4, 80)), Vec::new()),
        register(Some(instance(1, 81)), Vec::new(), false),
    ];
    for command in commands {
        drop(apply(&mut host.registry, command));
    }
    let key = Key::Service(instance_id(2));
    assert_eq!(
        host.entries.take_over(&[burst], &host.registry),
        std::slice::from_ref(&key)
    );
    let Some(Entry::Registered(entry)) = host.entries.get(&key) else {
        panic!("it is registered")
    };
    assert_eq!((&entry.writer, entry.checks.len()), (&writer, 1));
}
