//! Properties of the registry that hold after any sequence of commands, and tests of single tables.

mod acl;
pub(crate) mod acl_rows;
mod config_entries;
mod coordinates;
mod decisions;
mod details;
mod excerpt;
mod mesh;
mod nodes;
mod queries;
mod restore;
mod sessions;
mod sizes;
mod stored;
mod txn;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::api::check::NewCheck;
use callboard_proto::check::CheckOwner;
use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::session::{SessionBehavior, SessionRow};
use callboard_proto::text::{Meta, Tags, Text};
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, Node, NodeName, ServiceName,
};
use proptest::prelude::*;

use crate::*;

fn node_name(n: u8) -> NodeName {
    // Node names are compared without case.
    NodeName::parse(&format!(
        "{}ode{}",
        if n.is_multiple_of(2) { 'n' } else { 'N' },
        n / 2
    ))
    .unwrap()
}

fn node() -> impl Strategy<Value = Node> {
    // Some have an id, which may belong to a node with another name: the node was renamed.
    (0u8..6, 0u8..2, 0u8..8).prop_map(|(n, address, id)| Node {
        name: node_name(n),
        id: if id < 2 {
            format!("id{id}").into()
        } else {
            Text::default()
        },
        address: format!("10.0.0.{address}").into(),
        ..Node::default()
    })
}

fn instance() -> impl Strategy<Value = Instance> {
    (
        0u8..4,
        0u8..3,
        0u16..2,
        proptest::collection::vec(0u8..2, 0..2),
        0u8..6,
        proptest::sample::select(&["", "10.0.0.1", "10.0.0.2", "db.example.com"]),
    )
        .prop_map(|(id, service, port, tags, mesh, address)| Instance {
            id: InstanceId::parse(&format!("i{id}")).unwrap(),
            service: ServiceName::parse(&format!("svc{service}")).unwrap(),
            address: address.into(),
            port,
            tags: tags
                .into_iter()
                .map(|tag| format!("t{tag}"))
                .collect::<Tags>(),
            // Some are proxies of another service, and some are mesh instances of their own.
            kind: if mesh < 2 {
                "connect-proxy".into()
            } else {
                Text::default()
            },
            proxy: format!("{{\"DestinationServiceName\":\"SVC{mesh}\"}}").into(),
            connect_native: mesh == 2,
            ..Instance::default()
        })
}

fn status() -> impl Strategy<Value = CheckStatus> {
    prop_oneof![
        Just(CheckStatus::Passing),
        Just(CheckStatus::Warning),
        Just(CheckStatus::Critical)
    ]
}

/// A check of the node, not of an instance.
fn check_of(node: NodeName, id: &str, status: CheckStatus) -> Check {
    Check {
        node,
        id: CheckId::parse(id).unwrap(),
        name: id.into(),
        status,
        notes: Text::default(),
        output: Text::default(),
        instance: InstanceId::none(),
        service: ServiceName::none(),
        service_tags: Tags::default(),
        kind: "ttl".into(),
        definition: None,
        shown_definition: Text::default(),
        owner: CheckOwner::Agent,
        created: Index::ZERO,
        modified: Index::ZERO,
    }
}

fn check() -> impl Strategy<Value = NewCheck> {
    (0u8..4, 0u8..5, status(), any::<bool>()).prop_map(|(id, instance, status, agent)| NewCheck {
        status_given: !agent,
        check: Check {
            node: NodeName::none(),
            id: CheckId::parse(&format!("c{id}")).unwrap(),
            name: "check".into(),
            status,
            notes: Text::default(),
            output: Text::default(),
            instance: if instance == 4 {
                InstanceId::none()
            } else {
                InstanceId::parse(&format!("i{instance}")).unwrap()
            },
            service: ServiceName::none(),
            service_tags: Tags::default(),
            kind: "ttl".into(),
            definition: None,
            shown_definition: Text::default(),
            owner: if agent {
                CheckOwner::Agent
            } else {
                CheckOwner::Catalog
            },
            created: Index::ZERO,
            modified: Index::ZERO,
        },
    })
}

fn registration() -> impl Strategy<Value = Registration> {
    let update = prop_oneof![3 => Just(NodeUpdate::Put), 1 => Just(NodeUpdate::Ensure), 1 => Just(NodeUpdate::Skip)];
    (
        node(),
        update,
        proptest::option::of(instance()),
        proptest::collection::vec(check(), 0..3),
        any::<bool>(),
    )
        .prop_map(
            |(node, node_update, instance, mut checks, checks_replace)| {
                for new in &mut checks {
                    new.check.node = node.name.clone();
                }
                Registration {
                    node,
                    node_update,
                    instance: instance.map(Into::into),
                    checks: NewCheckRow::all(checks),
                    checks_replace,
                }
            },
        )
}

fn key() -> impl Strategy<Value = Text> {
    prop_oneof![Just("a"), Just("a/b"), Just("a/c"), Just("b"), Just("")].prop_map(Text::from)
}

fn session_id() -> impl Strategy<Value = Text> {
    (0u8..4).prop_map(|id| format!("s{id}").into())
}

/// Entries of two services, which may refer to each other.
fn config_entry() -> impl Strategy<Value = Text> {
    let defaults = proptest::sample::select(vec!["http", "tcp", "grpc"]).prop_map(|protocol| {
        (
            EntryKind::ServiceDefaults,
            serde_json::json!({"Protocol": protocol}),
        )
    });
    let split = (0u8..2, 0u8..2).prop_map(|(other, subset)| {
        let subset = if subset == 0 { "" } else { "v1" };
        let splits = serde_json::json!([
            {"Weight": 60, "ServiceSubset": subset},
            {"Weight": 40, "Service": format!("svc{other}"), "ServiceSubset": "v2"},
        ]);
        (
            EntryKind::ServiceSplitter,
            serde_json::json!({"Splits": splits}),
        )
    });
    let subsets = any::<bool>().prop_map(|more| {
        let subsets = if more {
            serde_json::json!({"v1": {}, "v2": {}})
        } else {
            serde_json::json!({"v2": {}})
        };
        (
            EntryKind::ServiceResolver,
            serde_json::json!({"Subsets": subsets}),
        )
    });
    let route = (0u8..2).prop_map(|other| {
        let routes = serde_json::json!([{"Destination": {"Service": format!("svc{other}")}}]);
        (
            EntryKind::ServiceRouter,
            serde_json::json!({"Routes": routes}),
        )
    });
    let entry = prop_oneof![2 => defaults, 2 => subsets, 1 => split, 1 => route];
    (0u8..2, entry).prop_map(|(name, (kind, mut entry))| {
        entry["Kind"] = kind.as_str().into();
        entry["Name"] = format!("svc{name}").into();
        let entry = ConfigEntry::parse(entry.to_string().as_bytes()).unwrap();
        serde_json::to_string(&entry).unwrap().into()
    })
}

fn session() -> impl Strategy<Value = SessionRow> {
    let checks = || {
        proptest::collection::vec(
            (0u8..4).prop_map(|id| CheckId::parse(&format!("c{id}")).unwrap()),
            0..2,
        )
    };
    (
        session_id(),
        0u8..6,
        checks(),
        checks(),
        any::<bool>(),
        0u64..2,
    )
        .prop_map(
            |(id, node, node_checks, service_checks, delete, delay)| SessionRow {
                id,
                name: Text::default(),
                node: node_name(node),
                lock_delay: Duration::from_secs(delay),
                behavior: if delete {
                    SessionBehavior::Delete
                } else {
                    SessionBehavior::Release
                },
                ttl: Text::default(),
                node_checks,
                service_checks,
                created: Index::ZERO,
                modified: Index::ZERO,
            },
        )
}

fn connect_command() -> impl Strategy<Value = ConnectCommand> {
    let root = (0u8..3, 0u64..9).prop_map(|(id, serial)| CaRoot {
        id: format!("r{id}").into(),
        name: "root".into(),
        serial,
        signing_key_id: Text::default(),
        not_before: 0,
        not_after: 100,
        certificate: "certificate".into(),
        cross_signed: Vec::new(),
        private_key: Hidden::new("key"),
        key_type: "ec".into(),
        key_bits: 256,
        active: true,
        kept_until: 0,
        created: Index::ZERO,
        modified: Index::ZERO,
    });
    let root = root.prop_map(Box::new);
    let settings = (0u8..2).prop_map(|body| CaSettings {
        body: format!("{{\"A\":{body}}}").into(),
        ..CaSettings::default()
    });
    prop_oneof![
        1 => (root.clone(), settings.clone()).prop_map(|(root, settings)| ConnectCommand::Begin {
            trust_domain: "t".into(), root, settings,
        }),
        3 => (settings, proptest::option::of(root), 0i64..5, 0u64..40).prop_map(|(settings, root, kept_until, seen)| {
            ConnectCommand::Configure { settings, root, kept_until, seen: Index(seen) }
        }),
        1 => (0i64..5).prop_map(|now| ConnectCommand::Prune { now }),
        1 => Just(ConnectCommand::NextSerial),
    ]
}

fn autopilot_command() -> impl Strategy<Value = AutopilotCommand> {
    let settings = (0u64..3).prop_map(|voters_min| AutopilotSettings {
        voters_min,
        ..AutopilotSettings::default()
    });
    let cas = proptest::option::weighted(0.3, (0u64..40).prop_map(Index));
    (settings, cas, any::<bool>()).prop_map(|(settings, cas, begin)| {
        if begin {
            AutopilotCommand::Begin(settings)
        } else {
            AutopilotCommand::Set { settings, cas }
        }
    })
}

fn command() -> impl Strategy<Value = Command> {
    let instance_id = (0u8..4).prop_map(|id| InstanceId::parse(&format!("i{id}")).unwrap());
    let check_id = (0u8..4).prop_map(|id| CheckId::parse(&format!("c{id}")).unwrap());
    let name = (0u8..6).prop_map(node_name);
    let prune = prop_oneof![Just(Prune::Keep), Just(Prune::EmptyNode)];
    let missing = prop_oneof![Just(Missing::Ignore), Just(Missing::Refuse)];
    let condition = prop_oneof![
        3 => Just(KvCondition::Always),
        2 => (0u64..40).prop_map(|index| KvCondition::Cas(Index(index))),
        3 => (session_id(), prop_oneof![4 => Just(u64::MAX), 1 => 0u64..40])
            .prop_map(|(session, seen)| KvCondition::Acquire { session, seen: Index(seen) }),
        1 => session_id().prop_map(KvCondition::Release),
    ];
    prop_oneof![
        6 => registration().prop_map(|registration| Command::Register(Box::new(registration))),
        1 => name.clone().prop_map(|node| Command::DeregisterNode { node }),
        3 => (name.clone(), instance_id, prune, missing.clone())
            .prop_map(|(node, id, prune, missing)| Command::DeregisterInstance { node, id, prune, missing }),
        2 => (name.clone(), check_id.clone(), missing)
            .prop_map(|(node, id, missing)| Command::DeregisterCheck { node, id, missing }),
        3 => (name, check_id, status(), 0u8..2).prop_map(|(node, id, status, output)| Command::UpdateCheck {
            node, id, status, output: output.to_string().into(), condition: None,
        }),
        4 => (key(), 0u8..3, 0u64..2, condition).prop_map(|(key, value, flags, condition)| Command::KvSet {
            key, value: Arc::from([value]), flags, condition,
        }),
        2 => (key(), proptest::option::of((0u64..40).prop_map(Index))).prop_map(|(key, cas)| Command::KvDelete { key, cas }),
        1 => key().prop_map(|prefix| Command::KvDeletePrefix { prefix }),
        3 => (config_entry(), proptest::option::weighted(0.2, (0u64..40).prop_map(Index)))
            .prop_map(|(body, cas)| Command::ConfigSet { body, cas }),
        1 => (0u8..2, proptest::sample::select(EntryKind::ALL.to_vec()), proptest::option::weighted(0.2, (0u64..40).prop_map(Index)))
            .prop_map(|(name, kind, cas)| Command::ConfigDelete { kind, name: format!("SVC{name}").into(), cas }),
        2 => connect_command().prop_map(Command::Connect),
        4 => session().prop_map(|session| Command::SessionCreate(Box::new(session))),
        1 => session_id().prop_map(|id| Command::SessionDestroy { id }),
        3 => proptest::collection::vec(txn::op(), 0..5).prop_map(Command::Txn),
        4 => queries::command().prop_map(Command::Query),
        2 => proptest::collection::vec(coordinates::row(), 1..4).prop_map(Command::SetCoordinates),
        6 => decisions::command(),
        8 => acl::command(),
        2 => autopilot_command().prop_map(Command::Autopilot),
    ]
}

fn history() -> impl Strategy<Value = Vec<Command>> {
    proptest::collection::vec(command(), 1..80)
}

fn bytes(registry: &Registry) -> Vec<u8> {
    let mut bytes = Vec::new();
    registry.write_to(&mut bytes).unwrap();
    bytes
}

fn agreed_bytes(registry: &Registry) -> Vec<u8> {
    let mut bytes = Vec::new();
    registry.write_agreed_state(&mut bytes).unwrap();
    bytes
}

/// The content and the index of every topic, as readers see them.
fn views(registry: &Registry) -> BTreeMap<Topic, (Index, String)> {
    let mut views = BTreeMap::new();
    let nodes: Vec<_> = registry.nodes().collect();
    views.insert(Topic::Nodes, (registry.nodes_index(), format!("{nodes:?}")));
    let instances: Vec<_> = registry
        .services()
        .flat_map(|row| registry.members(row))
        .map(|(_, instance)| instance)
        .collect();
    views.insert(
        Topic::Services,
        (registry.services_index(), format!("{instances:?}")),
    );
    let checks: Vec<_> = registry.checks().collect();
    views.insert(
        Topic::Checks,
        (registry.checks_index(), format!("{checks:?}")),
    );
    let sessions: Vec<_> = registry.sessions().collect();
    acl::views(registry, &mut views);
    views.insert(
        Topic::Sessions,
        (registry.sessions_index(), format!("{sessions:?}")),
    );
    let roots: Vec<_> = registry.ca_roots().collect();
    views.insert(
        Topic::CaRoots,
        (
            registry.ca_index(),
            format!("{roots:?}{:?}", registry.ca_settings()),
        ),
    );
    let queries: Vec<_> = registry
        .queries()
        .map(|row| (&row.definition, row.created, row.modified))
        .collect();
    views.insert(
        Topic::Queries,
        (registry.queries_index(), format!("{queries:?}")),
    );
    let autopilot = registry.autopilot();
    let changed = autopilot.map_or(Index::ZERO, |row| row.modified);
    views.insert(Topic::Autopilot, (changed, format!("{autopilot:?}")));
    let places: Vec<_> = registry.coordinates().collect();
    views.insert(
        Topic::Coordinates,
        (registry.coordinates_index(), format!("{places:?}")),
    );
    for kind in EntryKind::ALL {
        let entries: Vec<_> = registry
            .configs(kind)
            .map(|row| (&row.body, row.created, row.modified))
            .collect();
        views.insert(
            Topic::Config(kind),
            (registry.config_index(kind), format!("{entries:?}")),
        );
    }
    for service in 0..3 {
        let name = ServiceName::parse(&format!("svc{service}")).unwrap();
        let health = health_of(registry, registry.service(&name), true);
        let index = registry.service_index(&name);
        views.insert(Topic::Service(name.clone()), (index, health));

        let health = health_of(registry, registry.mesh_service(&name), false);
        let index = registry.mesh_index(&name);
        views.insert(Topic::Mesh(name), (index, health));
    }
    for name in (0..6).map(node_name) {
        let instances: Vec<_> = registry.instances_on(&name).collect();
        let checks: Vec<_> = registry.checks_on(&name).collect();
        let rows = format!("{:?}{instances:?}{checks:?}", registry.node(&name));
        views.insert(Topic::Node(name.folded()), (registry.index(), rows));
    }
    for id in (0..4).map(|id| Text::from(format!("s{id}"))) {
        let session = format!("{:?}", registry.session(&id));
        views.insert(Topic::Session(id), (registry.sessions_index(), session));
    }
    for prefix in ["", "a", "a/", "b", "x"] {
        let entries: Vec<_> = registry.kv_under(prefix).collect();
        views.insert(
            Topic::KeyPrefix(prefix.into()),
            (registry.kv_index_under(prefix), format!("{entries:?}")),
        );
    }
    views
}

/// Instances with their nodes and checks, as text.
fn health_of<'a>(
    registry: &Registry,
    instances: impl Iterator<Item = (&'a Arc<Node>, &'a Arc<InstanceRow>)>,
    has_slots: bool,
) -> String {
    let rows = instances.map(|(node, instance)| {
        let checks: Vec<_> = registry
            .checks_of(&node.name, &instance.id)
            .chain(registry.checks_of(&node.name, &InstanceId::none()))
            .collect();
        let slot = has_slots.then(|| registry.slot(&node.name, instance));
        format!("{node:?}{instance:?}{slot:?}{checks:?}")
    });
    rows.collect()
}

fn is_changed(changed: &ChangedTopics, topic: &Topic) -> bool {
    changed.iter().any(|one| match (one, topic) {
        (Topic::Key(key), Topic::KeyPrefix(prefix)) => key.starts_with(&**prefix),
        (one, topic) => one == topic,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_index_never_decreases_and_every_invariant_holds(history in history()) {
        let mut registry = Registry::default();
        for command in history {
            let before = registry.index();
            registry.apply(command, &mut ChangedTopics::default());
            prop_assert!(registry.index() == before || registry.index() == before.next());
            prop_assert_eq!(registry.verify(), Ok(()));
        }
    }

    #[test]
    fn a_command_without_effect_keeps_the_index(history in history()) {
        let mut registry = Registry::default();
        for command in history {
            let before = registry.clone();
            let mut changed = ChangedTopics::default();
            registry.apply(command.clone(), &mut changed);
            prop_assert_eq!(changed.is_empty(), registry.index() == before.index());
            if changed.is_empty() {
                prop_assert_eq!(bytes(&registry), bytes(&before));
            }
            // An identical write changes nothing, unless it is conditional or replaced a check.
            if let Command::Register(registration) = &command
                && registration.checks.is_empty()
            {
                let index = registry.index();
                registry.apply(command, &mut ChangedTopics::default());
                prop_assert_eq!(registry.index(), index);
            }
        }
    }

    /// What blocking queries rely on: if the content of a topic changes, its index increases and
    /// its readers are woken, and an index never decreases.
    #[test]
    fn every_change_increases_its_index_and_wakes_readers(history in history()) {
        let mut registry = Registry::default();
        for command in history {
            let before = views(&registry);
            let mut changed = ChangedTopics::default();
            registry.apply(command.clone(), &mut changed);
            for (topic, (index, seen)) in views(&registry) {
                let (index_before, seen_before) = &before[&topic];
                prop_assert!(index >= *index_before, "the index of {topic:?} decreased from {index_before} to {index} by {command:?}");
                prop_assert!(index <= registry.index());
                if seen != *seen_before {
                    prop_assert!(index > *index_before, "{topic:?} changed but its index {index} did not, by {command:?}");
                    prop_assert!(is_changed(&changed, &topic), "{topic:?} changed but its readers were not woken, by {command:?}");
                }
            }
        }
    }

    /// Changes of other instances never change the slot of an instance.
    #[test]
    fn the_slot_of_a_registered_instance_never_changes(history in history()) {
        let slots = |registry: &Registry| -> BTreeMap<_, _> {
            let rows = registry.services().flat_map(|row| registry.members(row));
            let key = |node: &Node, instance: &Instance| (node.name.folded(), instance.id.clone(), instance.service.folded());
            rows.map(|(node, instance)| (key(node, instance), registry.slot(&node.name, instance).unwrap())).collect()
        };
        let mut registry = Registry::default();
        for command in history {
            let before = slots(&registry);
            let index = registry.index();
            registry.apply(command.clone(), &mut ChangedTopics::default());
            let after = slots(&registry);
            for (instance, slot) in &after {
                prop_assert!(before.get(instance).is_none_or(|old| old == slot), "the slot of {instance:?} changed by {command:?}");
            }
            prop_assert!(before == after || registry.index() > index);
        }
    }

    #[test]
    fn replicas_stay_identical(history in history(), cut in 0usize..60) {
        let mut first = Registry::default();
        let mut second = Registry::default();
        for (position, command) in history.into_iter().enumerate() {
            if position == cut {
                // One replica restarts from its checkpoint.
                second = Registry::read_from(&mut bytes(&second).as_slice()).unwrap();
            }
            let one = first.apply(command.clone(), &mut ChangedTopics::default());
            let two = second.apply(command, &mut ChangedTopics::default());
            prop_assert_eq!(one, two);
        }
        prop_assert_eq!(bytes(&first), bytes(&second));
    }

    #[test]
    fn a_damaged_checkpoint_is_an_error(history in history(), place in any::<prop::sample::Index>(), cut: bool) {
        let mut registry = Registry::default();
        for command in history {
            registry.apply(command, &mut ChangedTopics::default());
        }
        let mut damaged = bytes(&registry);
        let place = place.index(damaged.len());
        if cut { damaged.truncate(place) } else { damaged[place] ^= 0x55 }
        // Reading must never panic. The checksum of the file detects a flipped bit in a value, and
        // a cut in the optional parts.
        if let Ok(read) = Registry::read_from(&mut damaged.as_slice()) {
            prop_assert_eq!(read.verify(), Ok(()));
            prop_assert!(!cut || place >= agreed_bytes(&registry).len());
        }
    }
}

fn apply(registry: &mut Registry, command: Command) -> Outcome {
    registry.apply(command, &mut ChangedTopics::default())
}

fn set(key: &str, value: &[u8], condition: KvCondition) -> Command {
    Command::KvSet {
        key: key.into(),
        value: value.into(),
        flags: 0,
        condition,
    }
}

#[test]
fn compare_and_set_with_zero_creates_a_key() {
    let mut registry = Registry::default();
    assert_eq!(
        apply(&mut registry, set("k", b"1", KvCondition::Cas(Index(7)))),
        Outcome::ConditionMet(false)
    );
    assert_eq!(
        apply(&mut registry, set("k", b"1", KvCondition::Cas(Index(0)))),
        Outcome::ConditionMet(true)
    );
    let at = registry.kv_get("k").unwrap().modified;
    assert_eq!(
        apply(&mut registry, set("k", b"2", KvCondition::Cas(Index(0)))),
        Outcome::ConditionMet(false)
    );
    assert_eq!(
        apply(&mut registry, set("k", b"2", KvCondition::Cas(at))),
        Outcome::ConditionMet(true)
    );
    let delete = |cas| Command::KvDelete {
        key: "k".into(),
        cas,
    };
    assert_eq!(
        apply(&mut registry, delete(Some(at))),
        Outcome::ConditionMet(false)
    );
    assert_eq!(
        apply(&mut registry, delete(None)),
        Outcome::ConditionMet(true)
    );
    assert_eq!(
        apply(&mut registry, delete(Some(at))),
        Outcome::ConditionMet(true)
    );
}

#[test]
fn tombstones_are_bounded_and_dropping_one_never_decreases_an_index() {
    let mut registry = Registry::default();
    apply(&mut registry, set("keep/x", b"1", KvCondition::Always));
    apply(&mut registry, set("keep/y", b"1", KvCondition::Always));
    apply(
        &mut registry,
        Command::KvDelete {
            key: "keep/y".into(),
            cas: None,
        },
    );
    let before = registry.kv_index_under("keep/");
    for n in 0..20_000 {
        apply(
            &mut registry,
            set(&format!("t/{n}"), b"1", KvCondition::Always),
        );
        apply(
            &mut registry,
            Command::KvDelete {
                key: format!("t/{n}").into(),
                cas: None,
            },
        );
    }
    assert!(registry.tombstones.by_key.len() <= 16_384);
    assert!(registry.kv_index_under("keep/") >= before);
    assert_eq!(registry.verify(), Ok(()));
}

#[test]
fn registering_again_keeps_the_status_of_an_agent_check() {
    let mut registry = Registry::default();
    let check = |status, status_given| NewCheck {
        status_given,
        check: check_of(node_name(0), "c", status),
    };
    let register = |new: NewCheck| {
        Command::Register(Box::new(Registration {
            node: Node {
                name: node_name(0),
                address: "10.0.0.1".into(),
                meta: Meta::new(),
                ..Node::default()
            },
            node_update: NodeUpdate::Ensure,
            instance: None,
            checks: vec![new.into()],
            checks_replace: false,
        }))
    };
    let status = |registry: &Registry| registry.check(&node_name(0), "c").unwrap().status;
    apply(&mut registry, register(check(CheckStatus::Critical, false)));
    assert_eq!(status(&registry), CheckStatus::Critical);
    let id = CheckId::parse("c").unwrap();
    apply(
        &mut registry,
        Command::UpdateCheck {
            node: node_name(0),
            id,
            status: CheckStatus::Passing,
            output: "ok".into(),
            condition: None,
        },
    );
    let index = registry.index();
    apply(&mut registry, register(check(CheckStatus::Critical, false)));
    assert_eq!(
        (status(&registry), registry.index()),
        (CheckStatus::Passing, index)
    );
    apply(&mut registry, register(check(CheckStatus::Warning, true)));
    assert_eq!(status(&registry), CheckStatus::Warning);
}
