//! Config entries: unchanged writes, compare-and-set, and refusals because of dependent entries.

use serde_json::json;

use super::*;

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
