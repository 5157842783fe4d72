//! Whatever is lost or fails, the registry ends with what was registered with the agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::identity::{alive_check, server_instance};
use callboard_proto::api::check::NewCheck;
use callboard_proto::check::CheckOwner;
use callboard_proto::definition::{CheckDefinition, Limits, Probe, Thresholds};
use callboard_proto::text::{Meta, Tags, Text};
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, Node, NodeName, ServiceName,
};
use callboard_registry::{
    ChangedTopics, Command, DecisionCommand, DecisionVerb, Missing, NodeUpdate, Outcome, Prune,
    Registration, Registry,
};
use proptest::prelude::*;

use super::adopt::registered_on;
use super::attempt::Attempt;
use super::effect::{Effect, added, after};
use super::entries::Entries;
use super::entry::{Entry, Key, Registered, Writer};

fn node() -> Node {
    Node {
        name: NodeName::parse("host").unwrap(),
        ..Node::default()
    }
}

fn instance_id(id: u8) -> InstanceId {
    if id == 0 {
        InstanceId::none()
    } else {
        InstanceId::parse(&format!("i{id}")).unwrap()
    }
}

fn instance(id: u8, port: u16) -> Instance {
    let service = ServiceName::parse("web").unwrap();
    Instance {
        id: instance_id(id),
        service,
        port,
        ..Instance::default()
    }
}

fn check(id: u8, of: u8, ttl: u64) -> Check {
    let definition = CheckDefinition {
        probe: Probe::Ttl {
            ttl: Duration::from_secs(ttl),
        },
        interval: Duration::ZERO,
        timeout: Duration::ZERO,
        thresholds: Thresholds::default(),
        reap_after: None,
        output_max: 4096,
        limits: Limits::default(),
    };
    Check {
        node: node().name,
        id: CheckId::parse(&format!("c{id}")).unwrap(),
        name: "check".into(),
        status: CheckStatus::Critical,
        notes: Text::default(),
        output: Text::default(),
        instance: instance_id(of),
        service: ServiceName::none(),
        service_tags: Tags::default(),
        kind: "ttl".into(),
        definition: Some(Box::new(definition)),
        shown_definition: Text::default(),
        owner: CheckOwner::Agent,
        created: Index::ZERO,
        modified: Index::ZERO,
    }
}

fn register(instance: Option<Instance>, checks: Vec<Check>, checks_replace: bool) -> Command {
    let checks = checks
        .into_iter()
        .map(|check| NewCheck {
            check,
            status_given: false,
        })
        .collect();
    let node_update = NodeUpdate::Ensure;
    Command::Register(Box::new(Registration {
        node: node(),
        node_update,
        instance,
        checks,
        checks_replace,
    }))
}

/// The registration of an application that names the node.
fn register_as_application(instance: Option<Instance>, checks: Vec<Check>) -> Command {
    let Command::Register(mut registration) = register(instance, checks, false) else {
        unreachable!()
    };
    registration.set_of_application();
    Command::Register(registration)
}

/// A registration through `/v1/catalog/register`.
fn register_in_catalog(instance: Option<Instance>, checks: Vec<Check>) -> Command {
    let external = |check| Check {
        owner: CheckOwner::Catalog,
        definition: None,
        ..check
    };
    register(instance, checks.into_iter().map(external).collect(), false)
}

fn update(id: u8, status: CheckStatus) -> Command {
    Command::UpdateCheck {
        node: node().name,
        id: check(id, 0, 1).id,
        status,
        output: "reported".into(),
    }
}

fn command() -> impl Strategy<Value = Command> {
    let missing = Missing::Ignore;
    prop_oneof![
        (
            1u8..4,
            1u16..3,
            proptest::collection::vec((0u8..5, 1u64..3), 0..3),
            any::<bool>()
        )
            .prop_map(|(id, port, checks, replace)| {
                let checks = checks
                    .into_iter()
                    .map(|(check_id, ttl)| check(check_id, id, ttl))
                    .collect();
                register(Some(instance(id, port)), checks, replace)
            }),
        (0u8..5, 0u8..4, 1u64..3).prop_map(|(id, of, ttl)| register(
            None,
            vec![check(id, of, ttl)],
            false
        )),
        (1u8..4).prop_map(move |id| Command::DeregisterInstance {
            node: node().name,
            id: instance_id(id),
            prune: Prune::Keep,
            missing
        }),
        (0u8..5).prop_map(move |id| Command::DeregisterCheck {
            node: node().name,
            id: check(id, 0, 1).id,
            missing
        }),
        (0u8..5).prop_map(|id| update(id, CheckStatus::Passing)),
    ]
}

/// A step of a host's life.
#[derive(Debug, Clone)]
enum Step {
    /// A client's write, with or without a leader.
    Write(Command, bool),
    /// The servers lose their data.
    Lose,
    /// A service is deregistered in the catalog by mistake.
    Mistake(u8),
    /// A service or a check of the node is added to the catalog, and a full sync follows.
    Ghost(u8, bool),
    Sync,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (command(), any::<bool>()).prop_map(|(command, leader)| Step::Write(command, leader)),
        1 => Just(Step::Lose),
        1 => (1u8..4).prop_map(Step::Mistake),
        1 => (6u8..9, any::<bool>()).prop_map(|(id, is_check)| Step::Ghost(id, is_check)),
        2 => Just(Step::Sync),
    ]
}

struct Host {
    entries: Entries,
    registry: Registry,
}

impl Host {
    fn new() -> Host {
        Host {
            entries: Entries::new(node().name, BTreeMap::new()),
            registry: Registry::default(),
        }
    }

    fn view(&self) -> Registry {
        let mut view = self.registry.clone();
        for command in self
            .entries
            .missing_in(&view, node)
            .into_iter()
            .flat_map(|(_, commands)| commands)
        {
            apply(&mut view, command);
        }
        view
    }

    /// Writes a command as `LocalState` does.
    fn write(&mut self, command: &Command, leader: bool) {
        if leader && self.entries.has_deregistered() {
            // Until the registry has the deregistration, it accepts checks of the service.
            self.sync();
        }
        let before = self.view();
        let written = leader
            && !matches!(
                apply(&mut self.registry, command.clone()),
                Outcome::Refused(_)
            );
        let mut after = before.clone();
        if !matches!(apply(&mut after, command.clone()), Outcome::Refused(_)) {
            let written = Some(&self.registry).filter(|_| written);
            let effect = Effect {
                before: &before,
                after: &after,
                written,
            };
            self.entries.record(command, &effect, &Writer::Client);
        }
    }

    fn sync(&mut self) {
        for _ in 0..4 {
            self.entries.forget_gone(&self.registry);
            self.entries.follow(&self.entries.keys(), &self.registry);
            for command in self
                .entries
                .missing_in(&self.registry, node)
                .into_iter()
                .flat_map(|(_, commands)| commands)
            {
                apply(&mut self.registry, command);
            }
        }
        assert!(
            self.entries.missing_in(&self.registry, node).is_empty(),
            "nothing is left to do"
        );
        assert!(!self.entries.has_deregistered());
    }

    fn full_sync(&mut self) {
        self.sync();
        for (_, command) in self.entries.unknown_in(&self.registry) {
            apply(&mut self.registry, command);
        }
        assert!(
            self.entries.unknown_in(&self.registry).is_empty(),
            "nothing is left to do"
        );
    }
}

fn apply(registry: &mut Registry, command: Command) -> Outcome {
    registry.apply(command, &mut ChangedTopics::default())
}

/// Services with their ports, and checks with their services and TTLs.
fn shown(registry: &Registry) -> String {
    let host = node().name;
    let services = registry
        .instances_on(&host)
        .map(|row| format!("{}:{}", row.id, row.port));
    let checks = registry.checks_on(&host).map(|row| {
        let probe = row.definition.as_ref().map(|definition| &definition.probe);
        format!("{} of {:?} {probe:?}", row.id, row.instance)
    });
    services.chain(checks).collect::<Vec<_>>().join(", ")
}

proptest! {
    #[test]
    fn the_registry_ends_with_what_was_registered(steps in proptest::collection::vec(step(), 1..25)) {
        let mut host = Host::new();
        let mut wanted = Registry::default();
        for step in steps {
            match step {
                Step::Write(command, leader) => {
                    host.write(&command, leader);
                    apply(&mut wanted, command);
                }
                Step::Lose => host.registry = Registry::default(),
                Step::Mistake(id) => {
                    let id = instance_id(id);
                    let prune = Prune::Keep;
                    let missing = Missing::Ignore;
                    apply(&mut host.registry, Command::DeregisterInstance { node: node().name, id, prune, missing });
                }
                Step::Ghost(id, is_check) => {
                    let (of, checks) = if is_check { (0, vec![check(id, 0, 1)]) } else { (id, vec![check(id, id, 1)]) };
                    let ghost = (of > 0).then(|| instance(of, 80));
                    apply(&mut host.registry, register_in_catalog(ghost, checks));
                    host.full_sync();
                }
                Step::Sync => host.sync(),
            }
            prop_assert_eq!(shown(&host.view()), shown(&wanted));
        }
        host.full_sync();
        prop_assert_eq!(shown(&host.registry), shown(&wanted));
    }

    #[test]
    fn adding_a_new_service_gives_the_entries_that_recording_it_does(
        writes in proptest::collection::vec((command(), any::<bool>()), 0..6),
        checks in proptest::collection::btree_set(0u8..8, 0..3),
        id in 1u8..5,
    ) {
        let [mut adding, mut recording] = [Host::new(), Host::new()];
        for (command, leader) in &writes {
            adding.write(command, *leader);
            recording.write(command, *leader);
        }
        let command = register(Some(instance(id, 80)), checks.iter().map(|own| check(*own, id, 1)).collect(), false);
        let before = adding.view();
        let written = after(&adding.registry, &command).unwrap();
        let rows = added(&before, &command, &written).map(|rows| Registered { writer: Writer::Node, ..rows });
        if let Some(key) = rows.and_then(|rows| adding.entries.add(rows)) {
            let effect = Effect { before: &before, after: &written, written: Some(&written) };
            prop_assert_eq!(recording.entries.record(&command, &effect, &Writer::Node), [key]);
        }
        prop_assert_eq!(format!("{:?}", adding.entries), format!("{:?}", recording.entries));
    }
}

#[test]
fn an_agent_neither_ends_nor_takes_over_an_operators_decisions() {
    let id = CheckId::parse("_service_maintenance:i1").unwrap();
    let own = Check {
        id: id.clone(),
        definition: None,
        ..check(0, 1, 1)
    };
    let mut decided = Check {
        notes: "decided".into(),
        ..own.clone()
    };
    decided.set_of_application();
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
        instance: Some(server_instance(8300)),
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
            .map(|check: &Arc<Check>| check.status)
            .collect();
        assert_eq!(statuses, [expected], "{stopped:?}");
    }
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
