//! What requests do to a release, and where the calls go then.

use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::config_entry::EntryKind;
use callboard_registry::{Author, Command, Outcome};
use callboard_registry::{ChangedTopics, PrimaryRow, Registry, Replicate};
use serde_json::{Value, json};

use crate::plan::ReleasePlan;
use crate::release::ReleaseState::{Aborted, Held, Prepared, Promoted, Running};
use crate::request::{Action, act};
use crate::stored;
use crate::testing::{Web, configuration, plan, registration, start};

/// With version 2 at 10 %.
fn running() -> Web {
    let mut web = Web::with(&["1", "2"]);
    web.act(start(plan("2"))).unwrap();
    web.step_to(10);
    web
}

fn by_tag(tag: &str) -> ReleasePlan {
    ReleasePlan {
        tag: tag.into(),
        ..ReleasePlan::default()
    }
}

/// The config entries as a user reads them.
fn stored(registry: &Registry) -> Vec<Value> {
    let rows = EntryKind::ALL
        .into_iter()
        .flat_map(|kind| registry.configs(kind));
    rows.map(|row| json!(*row.entry)).collect()
}

#[test]
fn each_step_reaches_callers_and_leaves_the_entries_as_they_were_written() {
    let own = json!({
        "DefaultSubset": "all",
        "Subsets": {"all": {"Filter": "x not in Service.Tags"}},
        "Failover": {"all": {"Datacenters": ["dc2"]}},
    });
    let mut web = Web::with(&["1", "x"]);
    web.apply(configuration("resolver", own));
    let before = stored(&web.0);

    web.act(Action::Prepare(plan("2"))).unwrap();
    let id = web.release().id;
    web.deploy("2", "2");
    assert_eq!(web.serving(), ["1", "x"]);
    web.act(start(plan("2"))).unwrap();
    for (percent, serving) in [(0, "1 x"), (10, "1 2 x"), (50, "1 2 x"), (100, "2 x")] {
        web.step_to(percent);
        assert_eq!(web.serving().join(" "), serving);
        assert!(web.share_of("2").abs_diff(percent.into()) <= 1, "{percent}");
        assert_eq!(web.share_of("1") + web.share_of("2"), 100);
        assert_eq!(stored(&web.0), before);
    }

    web.act(Action::Promote).unwrap();
    assert!(web.stays_in_effect());
    web.remove("1");
    let refusal = web.act(Action::Abort).unwrap_err();
    assert!(refusal.contains("no usable old instance"), "{refusal}");
    assert!(!web.stays_in_effect());
    assert!(
        web.0.configs_with_releases(EntryKind::ServiceResolver)[0]
            .modified
            .0
            > 0
    );

    // The script runs again, and finds its release complete.
    web.act(Action::Prepare(plan("2"))).unwrap();
    assert_eq!((web.release().id, web.release().state), (id, Promoted));
}

#[test]
fn a_split_that_the_user_writes_meanwhile_is_divided_too() {
    let mut web = running();
    web.apply(configuration("defaults", json!({"Protocol": "http"})));
    let subsets = json!({"Subsets": {"any": {}}});
    web.apply(configuration("resolver", subsets));
    let splits = json!({"Splits": [{"Weight": 50}, {"Weight": 50, "ServiceSubset": "any"}]});
    web.apply(configuration("splitter", splits));
    assert!((8..=12).contains(&web.share_of("2")));
}

#[test]
fn the_old_version_keeps_the_calls_if_the_user_makes_a_split_impossible() {
    let mut web = running();
    web.apply(configuration("defaults", json!({"Protocol": "tcp"})));
    assert_eq!(web.share_of("1"), 100);
    assert!(web.0.check_split(&web.release()).is_err());
}

#[test]
fn an_aborted_version_is_held_back_only_while_another_is_usable() {
    let mut web = running();
    web.act(Action::Abort).unwrap();
    assert_eq!(web.serving(), ["1"]);
    web.apply(registration("1", "1", CheckStatus::Critical));
    assert_eq!(web.serving(), ["2"]);
    assert_eq!(web.share_of("2"), 100);
    web.deploy("1", "1");
    assert_eq!(web.serving(), ["1"]);

    // The mended version replaces the old one in place, and is the old one of the next release.
    web.deploy("1", "2");
    assert_eq!(web.serving(), ["2", "2"]);
    web.act(Action::Prepare(plan("3"))).unwrap();
    web.deploy("3", "3");
    assert_eq!(web.serving(), ["2", "2"]);
}

#[test]
fn a_version_without_calls_gets_none_from_later_releases() {
    let mut web = running();
    web.act(Action::Promote).unwrap();
    web.act(Action::Abort).unwrap();
    for version in 3..=12 {
        let version = version.to_string();
        web.act(start(plan(&version))).unwrap();
        web.deploy(&version, &version);
        web.step_to(50);
        assert_eq!(web.serving().len(), 2, "{version}");
        web.act(Action::Abort).unwrap();
        assert_eq!(web.serving(), ["1"]);
    }

    web.act(start(plan("3"))).unwrap();
    web.act(Action::Promote).unwrap();
    web.remove("1");
    assert!(web.stays_in_effect());
    web.act(Action::Prepare(plan("13"))).unwrap();
    assert_eq!(web.serving(), ["3"]);
    web.act(Action::Clear).unwrap();
    assert_eq!(web.serving().len(), 11);
    assert_eq!(web.0.releases_of("web").len(), 5);
}

#[test]
fn a_release_of_the_serving_version_does_not_revive_an_aborted_one() {
    let mut web = running();
    web.act(Action::Abort).unwrap();
    for action in [
        Action::Prepare(plan("1")),
        start(plan("1")),
        start(by_tag("1")),
    ] {
        let refusal = web.act(action).unwrap_err();
        assert!(refusal.contains("1 gets all calls already"), "{refusal}");
        assert_eq!(web.serving(), ["1"]);
    }

    web.remove("2");
    web.act(Action::Prepare(plan("1"))).unwrap();
    assert_eq!(web.serving(), ["1"]);
}

#[test]
fn the_old_version_can_be_released_again() {
    let mut web = running();
    web.act(Action::Promote).unwrap();
    web.act(start(plan("1"))).unwrap();
    assert_eq!(web.serving(), ["2"]);
    web.act(Action::Promote).unwrap();
    assert_eq!(web.serving(), ["1"]);
}

#[test]
fn a_tag_names_the_next_canary_too() {
    for is_seen_by_leader in [true, false] {
        let mut web = Web::with(&["1", "canary"]);
        web.act(start(by_tag("canary"))).unwrap();
        web.act(Action::Promote).unwrap();
        let first = web.release().id;
        web.deploy("canary", "2");
        assert_eq!(web.serving(), ["1", "2"]);
        assert!(!is_seen_by_leader || !web.stays_in_effect());

        web.act(Action::Prepare(by_tag("canary"))).unwrap();
        web.deploy("next", "canary");
        assert_eq!(web.serving(), ["1", "2"]);
        assert!(web.release().id > first && web.release().state == Prepared);
    }
}

#[test]
fn the_instances_of_two_prepared_releases_are_both_held_back() {
    let mut web = Web::with(&["1"]);
    web.act(Action::Prepare(plan("2"))).unwrap();
    web.act(Action::Prepare(plan("3"))).unwrap();
    let second = web.release().id;
    web.deploy("2", "2");
    web.deploy("3", "3");
    assert_eq!(web.serving(), ["1"]);

    web.act(start(plan("2"))).unwrap();
    web.step_to(10);
    assert_eq!(web.serving(), ["1", "2"]);
    let refusal = act(&web.0, "web", Some(second), Action::Abort).unwrap_err();
    assert!(refusal.to_string().contains("version 2, which is running"));
}

#[test]
fn a_write_that_is_based_on_an_outdated_row_changes_nothing() {
    let mut web = running();
    let late = web.command(web.release().becoming(Promoted, "passed"));
    web.act(Action::Abort).unwrap();
    let outcome = web.0.apply(late, &mut ChangedTopics::default());
    assert_eq!(outcome, Outcome::ConditionMet(false));
    assert_eq!(web.serving(), ["1"]);
}

#[test]
fn another_datacenter_steers_its_own_instances() {
    let mut primary = running();
    primary.act(Action::Abort).unwrap();

    let mut secondary = Web::with(&["1", "2"]);
    secondary.apply(Command::Replicate(Box::new(Replicate {
        seen: None,
        primary: PrimaryRow::default(),
        removed: Vec::new(),
        changed: primary.0.global_rows().into_values().collect(),
    })));
    assert_eq!(secondary.serving(), ["1"]);
    assert_eq!(secondary.share_of("1"), 100);
    assert!(stored(&secondary.0).is_empty());
}

#[test]
fn a_release_in_a_resolver_moves_into_a_row() {
    for (old_state, percent, state) in [
        ("aborted", 0, Aborted),
        ("running", 10, Running),
        ("stopped", 10, Held),
    ] {
        let mut web = Web::with(&["1", "2"]);
        let own = json!({"ConnectTimeout": "3s", "Meta": {"team": "shop"}});
        web.apply(configuration("resolver", own.clone()));
        let before = stored(&web.0);

        let old = "not (Service.Meta.version == \"2\")";
        let mut resolver = own;
        resolver["DefaultSubset"] = json!("release-old");
        resolver["Subsets"] = json!({"release-old": {"Filter": old}, "release-new": {}});
        let fields = json!({"id": 7, "plan": {"Version": "2"}, "state": old_state, "digest": 1,
            "percent": percent, "reason": "", "old": old, "scope": "", "protocol": "http"});
        for (name, value) in fields.as_object().unwrap() {
            resolver["Meta"][format!("callboard-release-{name}")] = json!(value.to_string());
        }
        web.apply(configuration("resolver", resolver));
        web.apply(configuration("defaults", json!({"Protocol": "http"})));
        let splits = json!({"Splits": [{"Weight": 100, "ServiceSubset": "release-old"}]});
        web.apply(configuration("splitter", splits));

        for command in stored::commands(&web.0, "web").unwrap() {
            web.apply(command);
        }
        assert_eq!(stored(&web.0), before);
        assert_eq!((web.release().id, web.release().state), (7, state));
        assert!(web.share_of("2").abs_diff(percent) <= 1);
        assert!(stored::commands(&web.0, "web").is_none());
    }
}

#[test]
fn the_decisions_in_the_history_of_a_resolver_move_with_their_times() {
    let mut web = Web::with(&["1", "2"]);
    for (second, id, state, percent) in [
        (1, 7, "running", 10),
        (2, 7, "aborted", 0),
        (3, 9, "running", 10),
        (4, 9, "running", 50),
        // Another writer has changed the resolver, which is no decision.
        (5, 9, "running", 50),
    ] {
        let mut resolver = json!({"ConnectTimeout": format!("{second}s")});
        let fields = json!({"id": id, "plan": {"Version": "2"}, "state": state,
            "percent": percent, "reason": "", "old": "", "scope": "", "protocol": ""});
        for (name, value) in fields.as_object().unwrap() {
            resolver["Meta"][format!("callboard-release-{name}")] = json!(value.to_string());
        }
        let author = Author {
            time: Duration::from_secs(second),
            ..Author::default()
        };
        web.apply(configuration("resolver", resolver).by(Some(author.into())));
    }

    let unmoved = stored::releases_of(&web.0, "web");
    for command in stored::commands(&web.0, "web").unwrap() {
        web.apply(command);
    }
    assert_eq!(web.0.releases_of("web"), unmoved);

    let mut decisions = Vec::new();
    for row in unmoved {
        let all = row.earlier.iter().cloned().chain([row.decision()]);
        decisions.extend(all.map(|it| (row.id, it.percent, it.time_ms)));
    }
    assert_eq!(
        decisions,
        [(7, 10, 1000), (7, 0, 2000), (9, 10, 3000), (9, 50, 4000)]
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
            web.apply(configuration(kind, entry));
        }
        assert!(
            web.act(start(plan("2"))).unwrap_err().contains(cause),
            "{cause}"
        );
    }
    for (plan, cause) in [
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
                .act(start(plan))
                .unwrap_err()
                .contains(cause),
            "{cause}"
        );
    }
    assert!(
        running()
            .act(start(plan("3")))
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
