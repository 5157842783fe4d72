//! Whatever is lost or fails, the registry ends with what was registered with the agent.
//!
//! This file has the rows, the commands and a host with its entries and a registry.

mod properties;
mod recovery;
mod sync;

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
    ChangedTopics, Command, DecisionCommand, DecisionVerb, Missing, NewCheckRow, NodeUpdate,
    Outcome, Prune, Registration, Registry,
};
use proptest::prelude::*;

use super::attempt::Attempt;
use super::effect::{Effect, added, after};
use super::entries::Entries;
use super::entry::{Entry, Key, Registered, Writer};
use super::stored::registered_on;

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
    let checks: Vec<_> = checks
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
        instance: instance.map(Into::into),
        checks: NewCheckRow::all(checks),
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
        condition: None,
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
                let checks: Vec<_> = checks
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
            let written = written.then_some(&self.registry);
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
