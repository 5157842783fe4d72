//! Config entries: unchanged writes, compare-and-set, and refusals because of dependent entries.

use serde_json::json;

use super::*;
use crate::table::{ConfigRow, folded};

fn put(registry: &mut Registry, body: serde_json::Value, cas: Option<u64>) -> Outcome {
    let entry = ConfigEntry::parse(body.to_string().as_bytes()).unwrap();
    let body = serde_json::to_string(&entry).unwrap().into();
    apply(
        registry,
        Command::ConfigSet {
            body,
            cas: cas.map(Index),
        },
    )
}

fn delete(registry: &mut Registry, kind: EntryKind, name: &str, cas: Option<u64>) -> Outcome {
    apply(
        registry,
        Command::ConfigDelete {
            kind,
            name: name.into(),
            cas: cas.map(Index),
        },
    )
}

fn defaults(name: &str, protocol: &str) -> serde_json::Value {
    json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol})
}

#[test]
fn compare_and_set_requires_the_present_index() {
    let mut registry = Registry::default();
    let kind = EntryKind::ServiceDefaults;
    assert_eq!(
        put(&mut registry, defaults("web", "tcp"), Some(1)),
        Outcome::ConditionMet(false)
    );
    assert_eq!(
        put(&mut registry, defaults("web", "tcp"), Some(0)),
        Outcome::ConditionMet(true)
    );
    let at = registry.config(kind, "WEB").unwrap().modified;
    assert_eq!(
        put(&mut registry, defaults("web", "tcp"), None),
        Outcome::ConditionMet(true)
    );
    assert_eq!(registry.index(), at, "an identical write changes nothing");
    assert_eq!(
        put(&mut registry, defaults("web", "http"), Some(at.0)),
        Outcome::ConditionMet(true)
    );
    let row = registry.config(kind, "web").unwrap();
    assert_eq!(
        (row.created, row.modified, registry.config_index(kind)),
        (at, at.next(), at.next())
    );
    assert_eq!(
        delete(&mut registry, kind, "web", Some(at.0)),
        Outcome::ConditionMet(false)
    );
    assert_eq!(
        delete(&mut registry, kind, "web", None),
        Outcome::ConditionMet(true)
    );
    assert_eq!(
        delete(&mut registry, kind, "web", None),
        Outcome::ConditionMet(true)
    );
    assert_eq!(registry.configs(kind).count(), 0);
    assert_eq!(
        registry.config_index(kind),
        registry.index(),
        "deleting the last entry of a kind increases its index"
    );
    assert_eq!(
        registry.config_index(EntryKind::ServiceRouter),
        Index::ZERO,
        "the indexes of other kinds stay"
    );
}

#[test]
fn an_entry_that_others_depend_on_cannot_change_or_go() {
    let mut registry = Registry::default();
    let split = json!({
        "Kind": "service-splitter",
        "Name": "web",
        "Splits": [{"Weight": 95}, {"Weight": 5, "Service": "canary"}],
    });
    let refused = |outcome: Outcome| match outcome {
        Outcome::Refused(refusal) => refusal.to_string(),
        other => panic!("{other:?}"),
    };
    assert!(
        refused(put(&mut registry, split.clone(), None))
            .contains("\"web\" uses a protocol \"tcp\"")
    );
    put(&mut registry, defaults("web", "http"), None);
    put(&mut registry, defaults("canary", "http"), None);
    assert_eq!(put(&mut registry, split, None), Outcome::ConditionMet(true));
    let index = registry.index();
    let said = refused(delete(
        &mut registry,
        EntryKind::ServiceDefaults,
        "canary",
        None,
    ));
    assert!(
        said.contains("service \"canary\" has \"tcp\" which is not \"http\""),
        "{said}"
    );
    let said = refused(put(&mut registry, defaults("canary", "grpc"), None));
    assert!(
        said.contains("service \"canary\" has \"grpc\" which is not \"http\""),
        "{said}"
    );
    assert_eq!(registry.index(), index, "a refused write changes nothing");
    assert_eq!(
        delete(&mut registry, EntryKind::ServiceSplitter, "web", None),
        Outcome::ConditionMet(true)
    );
    assert_eq!(
        delete(&mut registry, EntryKind::ServiceDefaults, "canary", None),
        Outcome::ConditionMet(true)
    );
}

/// An entry for one of five services that may refer to any other, in either case.
fn referring_entry() -> impl Strategy<Value = ConfigRow> {
    let name = || prop_oneof![4 => "s[0-4]", 1 => "S[0-4]"];
    let subset = prop_oneof![3 => Just(""), 1 => Just("v1")];
    (0..8, name(), name(), subset).prop_filter_map(
        "valid by itself",
        |(kind, name, other, subset)| {
            let to = json!({"Service": other, "ServiceSubset": subset});
            let resolver = "service-resolver";
            let mut entry = match kind {
                0 => json!({"Kind": "service-defaults", "Protocol": "grpc"}),
                1 => json!({"Kind": resolver, "Subsets": {"v1": {}}}),
                2 => json!({"Kind": resolver, "Redirect": to}),
                3 => json!({"Kind": resolver, "Failover": {"*": {"Targets": [to]}}}),
                4 => json!({"Kind": "service-router", "Routes": [{"Destination": to}]}),
                5 => json!({"Kind": "proxy-defaults", "Meta": {"by": other}, "Config": {
                    "protocol": if subset.is_empty() { "http" } else { "grpc" },
                }}),
                _ => json!({"Kind": "service-splitter", "Splits": [
                    {"Weight": 100, "Service": other, "ServiceSubset": subset},
                ]}),
            };
            entry["Name"] = if kind == 5 { "global" } else { &name }.into();
            let entry = ConfigEntry::parse(entry.to_string().as_bytes()).ok()?;
            let body = serde_json::to_string(&entry).unwrap().into();
            ConfigRow::read(body, Index::ZERO, Index::ZERO).ok()
        },
    )
}

proptest! {
    /// Servers of all releases must refuse the same entries of a log, for the same reason.
    #[test]
    fn checking_what_a_change_affects_finds_the_first_error_of_all_entries(
        changes in proptest::collection::vec((referring_entry(), proptest::bool::weighted(0.2)), 0..60),
    ) {
        let mut registry = Registry::default();
        let http = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
        put(&mut registry, http, None);

        let mut table = registry.config;
        for (row, is_removal) in changes {
            let kind = row.entry.kind();
            let name = folded(row.entry.name());
            let mut next = table.clone();
            if is_removal {
                next.rows.remove(&(kind, name.clone()));
            } else {
                next.rows.insert((kind, name.clone()), row);
            }

            let of_all = next.check().map_err(|error| error.0);
            let of_affected = next.check_change(&table, kind, &name).map_err(|error| error.0);
            prop_assert_eq!(&of_affected, &of_all);
            if of_all.is_ok() {
                table = next;
            }
        }
    }
}
