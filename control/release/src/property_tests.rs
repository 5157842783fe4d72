//! Seeded mixes of releases, aborts, deployments in place, rule writes, restores and elections.

use callboard_proto::config_entry::EntryKind;
use callboard_proto::text::Text;
use callboard_proto::{CheckStatus, NodeName};
use callboard_registry::{
    CHAIN_KINDS, ChangedTopics, Command, Outcome, Piece, Registry, RestoreCommand, Topic,
};
use fastrand::Rng;
use serde_json::json;

use crate::fleet::Fleet;
use crate::plan::ReleasePlan;
use crate::release::{Release, ReleaseState};
use crate::request::{Action, act, completed};
use crate::testing::{Web, configuration, name, plan, registration, start};

const SEEDS: u64 = 40;
const EVENTS: usize = 120;
const NODES: [&str; 4] = ["a", "b", "c", "d"];
const VERSIONS: [&str; 3] = ["1", "2", "3"];

struct World {
    rng: Rng,
    web: Web,
    /// Gets the same writes of users, and no release.
    without_releases: Registry,
    /// A saved state of both.
    backup: Option<[Vec<u8>; 2]>,
    /// A write of an earlier leader that has not arrived yet.
    delayed: Option<Command>,
}

fn bytes(registry: &Registry) -> Vec<u8> {
    let mut bytes = Vec::new();
    registry.write_to(&mut bytes).unwrap();
    bytes
}

fn restore(registry: &mut Registry, state: &[u8]) {
    let id = || "restore".into();
    for step in [
        RestoreCommand::Begin {
            id: id(),
            size: state.len() as u64,
        },
        RestoreCommand::Piece {
            id: id(),
            offset: 0,
            bytes: Piece(state.into()),
        },
        RestoreCommand::FinishAbove { id: id() },
    ] {
        let outcome = registry.apply(Command::Restore(step), &mut ChangedTopics::default());
        assert_eq!(outcome, Outcome::Done);
    }
}

impl World {
    fn pick(&mut self, names: &[&'static str]) -> &'static str {
        names[self.rng.usize(..names.len())]
    }

    fn event(&mut self) {
        match self.rng.u8(..20) {
            0..6 => self.deployment(),
            6..15 => self.release_step(),
            15..17 => self.rule_write(),
            17 => self.election(),
            18 => self.backup = Some([bytes(&self.web.0), bytes(&self.without_releases)]),
            _ => {
                if let Some([with, without]) = &self.backup {
                    restore(&mut self.web.0, with);
                    restore(&mut self.without_releases, without);
                }
            }
        }
    }

    /// Applies a command, which must wake the callers of the service if they have to know of it.
    fn apply(&mut self, command: Command) -> Outcome {
        let serving = self.web.serving();
        let index = self.web.0.service_index(&name());
        let rules = CHAIN_KINDS.map(|kind| self.web.0.configs_with_releases(kind));
        let applied = self.web.0.index();
        let mut touched = ChangedTopics::default();
        let outcome = self.web.0.apply(command, &mut touched);

        let is_touched = |topic: Topic| touched.iter().any(|other| *other == topic);
        if self.web.serving() != serving {
            assert!(is_touched(Topic::Service(name())));
            assert!(self.web.0.service_index(&name()) > index);
        }
        for (kind, before) in CHAIN_KINDS.into_iter().zip(rules) {
            let after = self.web.0.configs_with_releases(kind);
            assert!(after == before || is_touched(Topic::Config(kind)), "{kind}");

            // A change stream looks only at the entries that are named as changed.
            let Some(named) = self.web.0.configs_changed_since(kind, applied) else {
                continue;
            };
            for row in before.iter().chain(&after) {
                let name: Text = row.entry.name().to_ascii_lowercase().into();
                let is_same = before.contains(row) && after.contains(row);
                assert!(is_same || named.contains(&name), "{kind} {name}");
            }
        }
        outcome
    }

    fn deployment(&mut self) {
        let node = self.pick(&NODES);
        let version = self.pick(&VERSIONS);
        let command = match self.rng.u8(..4) {
            0 => Command::DeregisterNode {
                node: NodeName::parse(node).unwrap(),
            },
            1 => registration(node, version, CheckStatus::Critical),
            _ => registration(node, version, CheckStatus::Passing),
        };
        self.apply(command);
    }

    fn release_step(&mut self) {
        let Some(release) = self.next_release() else {
            return;
        };
        let command = self.web.command(release);
        if self.rng.u8(..10) == 0 {
            self.delayed = Some(command);
        } else {
            assert_eq!(self.apply(command), Outcome::ConditionMet(true));
        }
    }

    /// What a request or the leader makes of the release; none if the request is refused.
    fn next_release(&mut self) -> Option<Release> {
        let version = self.pick(&VERSIONS);
        let plan = if self.rng.bool() {
            plan(version)
        } else {
            ReleasePlan {
                tag: version.into(),
                ..ReleasePlan::default()
            }
        };
        let action = match self.rng.u8(..12) {
            0 => Action::Prepare(plan),
            1..4 => start(plan),
            4..6 => Action::Abort,
            6 => Action::Promote,
            7 => Action::Clear,
            _ => return self.leaders_turn(),
        };
        act(&self.web.0, "web", None, action).ok()?
    }

    fn leaders_turn(&self) -> Option<Release> {
        let release = self.web.0.release("web")?;
        if release.state != ReleaseState::Running {
            return completed(release, &Fleet::read(&self.web.0, release));
        }
        Some(Release {
            percent: release.plan.step_after(release.percent),
            ..Release::clone(release)
        })
    }

    fn rule_write(&mut self) {
        let whole = json!({"DefaultSubset": "all", "Subsets": {"all": {}}});
        let splits = json!({"Splits": [{"Weight": 30}, {"Weight": 70, "ServiceSubset": "all"}]});
        let delete = |kind| Command::ConfigDelete {
            kind,
            name: "web".into(),
            cas: None,
        };
        let command = match self.rng.u8(..9) {
            0 => configuration(
                "resolver",
                json!({"Failover": {"*": {"Datacenters": ["dc2"]}}}),
            ),
            1 | 2 => configuration("resolver", whole),
            3 | 4 => configuration("defaults", json!({"Protocol": "http"})),
            5 => configuration("splitter", splits),
            6 => delete(EntryKind::ServiceSplitter),
            7 => delete(EntryKind::ServiceResolver),
            _ => delete(EntryKind::ServiceDefaults),
        };

        let release = self.web.0.release("web").cloned();
        let expected = self
            .without_releases
            .apply(command.clone(), &mut ChangedTopics::default());
        assert_eq!(self.apply(command), expected);
        assert_eq!(self.web.0.release("web"), release.as_ref());
    }

    /// A server that has started from a checkpoint takes over, and a write of the old leader arrives.
    fn election(&mut self) {
        let successor = Web(Registry::read_from(&mut &bytes(&self.web.0)[..]).unwrap());
        assert_eq!(successor.called(), self.web.called());
        self.web = successor;
        if let Some(command) = self.delayed.take() {
            self.apply(command);
        }
    }

    /// Returns whether an aborted version was there to be held back.
    fn check(&self) -> bool {
        let registry = &self.web.0;
        let healthy: Vec<String> = registry
            .service(&name())
            .filter(|(node, _)| {
                registry.check(&node.name, "alive").unwrap().status == CheckStatus::Passing
            })
            .map(|(_, instance)| instance.tags[0].to_string())
            .collect();
        let serving = self.web.serving();
        let called = self.web.called();
        if !healthy.is_empty() {
            assert!(!serving.is_empty(), "{healthy:?} are all held back");
            assert!(called.iter().all(Option::is_some), "a call has no instance");
        }
        for kind in CHAIN_KINDS {
            let written = self.without_releases.configs(kind).map(|row| &row.entry);
            assert!(registry.configs(kind).map(|row| &row.entry).eq(written));
        }

        let Some(release) = registry.release("web").filter(|release| release.in_effect) else {
            assert_eq!(serving, healthy);
            return false;
        };
        let version = format!("{}{}", release.plan.version, release.plan.tag);
        let has_other = healthy.iter().any(|other| *other != version);
        if release.state != ReleaseState::Aborted || !has_other {
            return false;
        }
        assert!(!serving.contains(&version), "{version} is offered");
        assert_eq!(self.web.share_of(&version), 0);
        healthy.contains(&version)
    }
}

#[test]
fn a_service_keeps_a_callable_instance_and_an_aborted_version_gets_no_calls() {
    let first = std::env::var("CALLBOARD_SEED").map_or(1, |seed| seed.parse().unwrap()) * SEEDS;
    let mut held_back = 0;
    for seed in first..first + SEEDS {
        println!("seed {seed}");
        let mut world = World {
            rng: Rng::with_seed(seed),
            web: Web::default(),
            without_releases: Registry::default(),
            backup: None,
            delayed: None,
        };
        for _ in 0..EVENTS {
            world.event();
            held_back += usize::from(world.check());
        }
    }
    assert!(held_back > 100, "only {held_back} states had an abort");
}
