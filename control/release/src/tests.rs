//! The course of releases in a registry, without a cluster.

use std::time::{Duration, Instant};

use callboard_proto::config_entry::{ConfigEntry, EntryKind};
use callboard_proto::{Instance, InstanceId, Node, NodeName, ServiceName};
use callboard_registry::{ChangedTopics, Command, NodeUpdate, Outcome, Registration, Registry};
use serde_json::{Value, json};

use crate::course::{Action, act, advance};
use crate::evidence::{Calls, Evidence, Window};
use crate::fleet::{Fleet, Group};
use crate::plan::ReleasePlan;
use crate::release::ReleaseState::{self, Aborted, Held, Paused, Promoted, Running, Stopped};
use crate::report::ReleaseReport;
use crate::rules::{NEW, Rules};

/// The service `web`, with one instance of each version.
struct Web(Registry);

fn plan(version: &str) -> ReleasePlan {
    ReleasePlan {
        version: version.into(),
        steps: vec![10, 50],
        ..ReleasePlan::default()
    }
}

fn calls(failed: f64, latency_ms: f64) -> Calls {
    Calls {
        all: 1000.0,
        failed,
        timed: 1000.0,
        logarithms: 1000.0 * latency_ms.ln(),
    }
}

fn failing(new: f64, old: f64) -> Window {
    Window {
        new: calls(new, 20.0),
        old: calls(old, 20.0),
    }
}

impl Web {
    fn with(versions: &[&str]) -> Self {
        let mut web = Self(Registry::default());
        for version in versions {
            web.deploy(version);
        }
        web
    }

    /// At the first step of version 2.
    fn running(plan: ReleasePlan) -> Self {
        let mut web = Self::with(&["1", "2"]);
        web.act(Action::Start(plan)).unwrap();
        assert_eq!(web.after(&[]), Some((Running, 10)));
        web
    }

    fn apply(&mut self, command: Command) {
        let outcome = self.0.apply(command, &mut ChangedTopics::default());
        assert!(
            !matches!(outcome, Outcome::Refused(_) | Outcome::ConditionMet(false)),
            "{outcome:?}"
        );
    }

    fn deploy(&mut self, version: &str) {
        let instance = Instance {
            id: InstanceId::parse("web").unwrap(),
            service: ServiceName::parse("web").unwrap(),
            meta: [("version", callboard_proto::text::Text::from(version))]
                .into_iter()
                .collect(),
            ..Instance::default()
        };
        self.apply(Command::Register(Box::new(Registration {
            node: Node {
                name: NodeName::parse(version).unwrap(),
                ..Node::default()
            },
            node_update: NodeUpdate::Put,
            instance: Some(instance),
            checks: Vec::new(),
            checks_replace: false,
        })));
    }

    fn remove(&mut self, version: &str) {
        self.apply(Command::DeregisterNode {
            node: NodeName::parse(version).unwrap(),
        });
    }

    fn configure(&mut self, kind: &str, mut entry: Value) {
        entry["Kind"] = format!("service-{kind}").into();
        entry["Name"] = "web".into();
        let entry = ConfigEntry::parse(entry.to_string().as_bytes()).unwrap();
        self.apply(Command::ConfigSet {
            body: serde_json::to_string(&entry).unwrap().into(),
            cas: None,
        });
    }

    fn rules(&self) -> Rules {
        Rules::read(&self.0, "web")
    }

    fn write(&mut self, rules: &Rules) {
        rules
            .commands(&self.0)
            .unwrap()
            .into_iter()
            .for_each(|command| self.apply(command));
    }

    fn act(&mut self, action: Action) -> Result<(), String> {
        act(&self.0, "web", action)
            .map(|rules| self.write(&rules))
            .map_err(|error| error.to_string())
    }

    /// Takes the leader's turn after an hour with these calls.
    fn after(&mut self, windows: &[Window]) -> Option<(ReleaseState, u8)> {
        let rules = self.rules();
        let began = Instant::now();
        let mut evidence = Evidence::new(began);
        windows
            .iter()
            .zip(1..)
            .for_each(|(window, at)| evidence.add(window, began + Duration::from_secs(5 * at)));
        let release = rules.release()?;
        let fleet = Fleet::read(&self.0, &rules, &release);
        if let Some(next) = advance(
            &self.0,
            &rules,
            &release,
            &fleet,
            &evidence,
            began + Duration::from_secs(3600),
        ) {
            self.write(&next);
        }
        self.rules()
            .release()
            .map(|release| (release.state, release.percent))
    }

    /// The versions in the default subset.
    fn serving(&self) -> Vec<String> {
        let resolver = self.rules().resolver;
        let group = Group::read(
            &self.0,
            "web",
            &resolver.subsets[&resolver.default_subset].filter,
        );
        group.places.into_iter().map(|(node, _)| node).collect()
    }
}

#[test]
fn a_good_release_keeps_the_failover_and_leaves_nothing_behind() {
    let own = json!({
        "DefaultSubset": "all",
        "Subsets": {"all": {"Filter": "x not in Service.Tags"}},
        "Failover": {"all": {"Datacenters": ["dc2"]}},
        "Meta": {"team": "shop"},
    });
    for (resolver, failover) in [
        (None, "/release-old"),
        (Some(own), "/release-old dc2/ dc2/release-old"),
    ] {
        let mut web = Web::with(&["1"]);
        if let Some(entry) = resolver {
            web.configure("resolver", entry);
        }
        let before = web.0.global_rows();
        web.act(Action::Prepare(plan("2"))).unwrap();
        web.deploy("2");
        assert_eq!(web.serving(), ["1"]);
        web.act(Action::Start(plan("2"))).unwrap();
        let targets = web.rules().resolver.failover[NEW].targets.clone();
        assert_eq!(
            targets
                .iter()
                .map(|to| format!("{}/{}", to.datacenter, to.service_subset))
                .collect::<Vec<_>>()
                .join(" "),
            failover
        );
        for expected in [
            (Running, 10),
            (Running, 50),
            (Promoted, 100),
            (Promoted, 100),
        ] {
            web.act(Action::Start(plan("2"))).unwrap();
            assert_eq!(web.after(&[failing(1.0, 1.0)]), Some(expected));
        }
        web.remove("1");
        assert!(
            web.act(Action::Abort)
                .unwrap_err()
                .contains("no usable old instance")
        );
        assert_eq!(
            (web.after(&[]), web.after(&[])),
            (Some((Promoted, 100)), None)
        );
        assert_eq!(web.0.global_rows(), before);
    }
}

#[test]
fn only_a_fault_of_the_new_version_aborts() {
    let slow = |new, old| Window {
        new: calls(0.0, new),
        old: calls(0.0, old),
    };
    for (windows, expected) in [
        (vec![], (Running, 10)),
        (vec![failing(80.0, 0.0)], (Aborted, 0)),
        (
            [vec![failing(0.0, 0.0); 100], vec![failing(80.0, 0.0)]].concat(),
            (Aborted, 0),
        ),
        (
            vec![failing(0.0, 0.0), failing(1000.0, 900.0)],
            (Running, 10),
        ),
        (vec![failing(220.0, 200.0)], (Running, 50)),
        (vec![failing(0.0, 900.0)], (Running, 50)),
        (vec![slow(60.0, 20.0); 4], (Aborted, 0)),
        (vec![slow(60.0, 20.0); 2], (Running, 10)),
        (vec![slow(60.0, 20.0), slow(20.0, 20.0)], (Running, 50)),
        (vec![slow(0.6, 0.2); 4], (Running, 50)),
    ] {
        assert_eq!(
            Web::running(plan("2")).after(&windows),
            Some(expected),
            "{:?}",
            windows.last()
        );
    }
}

#[test]
fn without_calls_it_says_how_many_it_needs() {
    let now = Instant::now();
    let report =
        ReleaseReport::new(&Web::running(plan("2")).0, "web", &Evidence::new(now), now).unwrap();
    assert_eq!(
        report.waiting.unwrap(),
        "100 more of 100 good calls to the new version"
    );
}

#[test]
fn a_paused_release_is_guarded_and_a_team_can_hold() {
    for (hold, expected) in [(false, (Aborted, 0)), (true, (Held, 10))] {
        let mut web = Web::running(ReleasePlan { hold, ..plan("2") });
        web.act(Action::Pause).unwrap();
        assert_eq!(web.after(&[failing(0.0, 0.0)]), Some((Paused, 10)));
        assert_eq!(web.after(&[failing(200.0, 0.0)]), Some(expected));
        assert!(
            web.rules()
                .release()
                .unwrap()
                .reason
                .contains("new: 200 of 1000 calls failed, 20.0 ms; old: 0 of 1000")
        );
        assert_eq!(web.act(Action::Resume).is_ok(), hold);
    }
}

#[test]
fn a_version_without_calls_gets_none_from_later_releases() {
    let mut web = Web::running(plan("2"));
    web.act(Action::Promote).unwrap();
    web.act(Action::Abort).unwrap();
    web.remove("2");
    web.after(&[]);
    web.deploy("2");
    web.act(Action::Start(plan("3"))).unwrap();
    web.deploy("3");
    assert_eq!(web.serving(), ["1"]);
    web.act(Action::Promote).unwrap();
    web.remove("1");
    assert_eq!(
        (web.after(&[]), web.after(&[])),
        (Some((Promoted, 100)), Some((Promoted, 100)))
    );
    web.act(Action::Prepare(plan("4"))).unwrap();
    assert_eq!(web.serving(), ["3"]);
    web.act(Action::Clear).unwrap();
    assert!(web.0.global_rows().is_empty());
}

#[test]
fn another_writer_stops_the_release_and_keeps_its_change() {
    let edits: [fn(&mut Rules); 3] = [
        |rules| {
            rules
                .splitter
                .splits
                .iter_mut()
                .for_each(|split| split.weight = 50.0);
        },
        |rules| rules.splitter.splits.clear(),
        |rules| rules.resolver.connect_timeout = Duration::from_secs(3).into(),
    ];
    for edit in edits {
        let mut web = Web::running(plan("2"));
        let mut edited = web.rules();
        edit(&mut edited);
        web.write(&edited);
        assert!(
            web.act(Action::Pause)
                .unwrap_err()
                .contains("another writer")
        );
        assert_eq!(web.after(&[failing(0.0, 0.0)]), Some((Stopped, 10)));
        edited.resolver.meta = web.rules().resolver.meta;
        assert_eq!(web.rules(), edited);
        web.act(Action::Abort).unwrap();
        assert_eq!(
            (web.after(&[]), web.rules().stripped()),
            (Some((Aborted, 0)), edited.stripped())
        );
    }
}

#[test]
fn the_protocol_stays_for_a_rule_that_needs_it() {
    let mut web = Web::running(plan("2"));
    web.configure(
        "router",
        json!({"Routes": [{"Match": {"HTTP": {"PathPrefix": "/"}}}]}),
    );
    web.act(Action::Clear).unwrap();
    assert!(
        web.rules().defaults.protocol == "http"
            && web.0.config(EntryKind::ServiceResolver, "web").is_none()
    );
}

#[test]
fn what_cannot_work_is_refused_by_name() {
    let pinned =
        json!({"DefaultSubset": "v1", "Subsets": {"v1": {"Filter": "Service.Meta.version == 1"}}});
    for (entries, cause) in [
        (
            vec![("defaults", json!({"Protocol": "tcp"}))],
            "its protocol is tcp",
        ),
        (
            vec![("resolver", json!({"Redirect": {"Service": "shop"}}))],
            "Redirect",
        ),
        (
            vec![("resolver", json!({"Failover": {"*": {"Service": "shop"}}}))],
            "inconsistent protocols",
        ),
        (vec![("resolver", pinned)], "DefaultSubset"),
        (
            vec![
                ("defaults", json!({"Protocol": "http"})),
                ("splitter", json!({"Splits": [{"Weight": 100}]})),
            ],
            "splitter of its own",
        ),
    ] {
        let mut web = Web::with(&["1", "2"]);
        for (kind, entry) in entries {
            web.configure(kind, entry);
        }
        assert!(
            web.act(Action::Start(plan("2")))
                .unwrap_err()
                .contains(cause),
            "{cause}"
        );
    }
    for (plan, cause) in [
        (plan("1"), "no usable instance of an old version"),
        (plan(""), "exactly one"),
        (
            ReleasePlan {
                steps: vec![50, 5],
                ..plan("2")
            },
            "rising",
        ),
        (
            ReleasePlan {
                steps: vec![100],
                ..plan("2")
            },
            "below 100",
        ),
        (
            ReleasePlan {
                filter: "Node.Meta.rack == a".into(),
                ..plan("")
            },
            "Meta",
        ),
    ] {
        assert!(
            Web::with(&["1"])
                .act(Action::Start(plan))
                .unwrap_err()
                .contains(cause),
            "{cause}"
        );
    }
    assert!(
        Web::running(plan("2"))
            .act(Action::Start(plan("3")))
            .unwrap_err()
            .contains("version 2 is running")
    );
}

#[test]
fn a_version_stays_text_in_the_filter() {
    let version = r#"2" or Service.ID != "\ü"#;
    let mut web = Web::with(&["1", version]);
    web.act(Action::Prepare(plan(version))).unwrap();
    assert_eq!(web.serving(), ["1"]);
}
