//! The history: what is recorded, and what its limits remove.

use super::sessions::with_session;
use super::*;
use crate::{Conditional, ConditionalWrite, Premise};

const DAY: u64 = 24 * 3600;

fn at(second: u64, command: Command) -> Command {
    command.by(Some(Arc::new(Author {
        time: Duration::from_secs(second),
        ..Author::default()
    })))
}

fn put(registry: &mut Registry, second: u64, key: &str, value: &str) {
    apply(
        registry,
        at(second, set(key, value.as_bytes(), KvCondition::Always)),
    );
}

fn delete(registry: &mut Registry, second: u64, prefix: &str) {
    apply(
        registry,
        at(
            second,
            Command::KvDeletePrefix {
                prefix: prefix.into(),
            },
        ),
    );
}

fn trim(registry: &mut Registry, second: u64, limits: HistoryLimits) {
    apply(
        registry,
        Command::of_note(Note::Trim {
            now: Duration::from_secs(second),
            limits,
        }),
    );
}

/// Oldest first, with `-` for a deletion.
fn values(registry: &Registry, key: &str) -> String {
    let text = |version: &Arc<Version>| match &version.content {
        Some(content) => String::from_utf8_lossy(&content.value).into_owned(),
        None => "-".to_owned(),
    };
    registry
        .versions(&Subject::Key(key.into()))
        .iter()
        .map(text)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Runs a load beside a changed key and a deleted one, whose versions must stay.
fn beside_quiet_keys(limits: HistoryLimits, load: impl FnOnce(&mut Registry)) -> Registry {
    let mut registry = with_session(SessionBehavior::Release);
    trim(&mut registry, 0, limits);
    for (key, value) in [
        ("app/limit", "1"),
        ("app/limit", "2"),
        ("app/limit", "3"),
        ("app/gone", "1"),
    ] {
        put(&mut registry, 0, key, value);
    }
    delete(&mut registry, DAY, "app/gone");
    load(&mut registry);
    assert_eq!(
        [
            values(&registry, "app/limit"),
            values(&registry, "app/gone")
        ],
        ["1 2 3", "1 -"]
    );
    assert!(registry.history_bytes() <= limits.bytes);
    registry
}

#[test]
#[ignore = "slow: cargo verify"]
fn a_million_writes_and_a_day_of_lock_renewals_leave_other_versions() {
    let registry = beside_quiet_keys(HistoryLimits::default(), |registry| {
        (0..1_000_000).for_each(|count| {
            put(
                registry,
                DAY + count / 1000,
                "app/counter",
                &count.to_string(),
            );
        });
        for second in DAY..2 * DAY {
            let condition = match second % 100 {
                99 => KvCondition::Release("s".into()),
                _ => KvCondition::Acquire {
                    session: "s".into(),
                    seen: registry.index(),
                },
            };
            let renewal = at(second, set("app/leader", &second.to_be_bytes(), condition));
            assert_eq!(apply(registry, renewal), Outcome::ConditionMet(true));
        }
        delete(registry, 2 * DAY, "app/leader");
    });
    assert_eq!(
        registry.versions(&Subject::Key("app/counter".into())).len(),
        20
    );
    assert_eq!(values(&registry, "app/leader"), "");
    assert!(
        registry.history_bytes() < 8192,
        "{}",
        registry.history_bytes()
    );
}

#[test]
fn loads_that_fill_the_history_evict_their_own_versions() {
    let loads: [fn(&mut Registry, u64); 5] = [
        |registry, n| put(registry, DAY, &format!("app/new/{n}"), "v"),
        |registry, n| {
            put(
                registry,
                DAY,
                &format!("app/hot/{}", n % 40),
                &n.to_string(),
            );
        },
        |registry, n| put(registry, DAY, &format!("beats/{}", n % 500), &n.to_string()),
        |registry, n| {
            put(registry, DAY, &format!("app/jobs/{n}/state"), "v");
            delete(registry, DAY + 1, "app/jobs/");
        },
        |registry, n| {
            put(registry, DAY, &format!("{n}/state"), "v");
            delete(registry, DAY + 1, &format!("{n}/"));
        },
    ];
    let limits = HistoryLimits {
        bytes: 100_000,
        ..HistoryLimits::default()
    };
    for load in loads {
        let registry =
            beside_quiet_keys(limits, |registry| (0..3000).for_each(|n| load(registry, n)));
        assert!(
            registry.history_bytes() > 90_000,
            "the load fills the history"
        );
    }
}

#[test]
fn a_large_key_keeps_fewer_versions() {
    let registry = beside_quiet_keys(HistoryLimits::default(), |registry| {
        (10..40).for_each(|n: u8| put(registry, DAY, "app/large", &n.to_string().repeat(250_000)));
    });
    assert_eq!(
        registry.versions(&Subject::Key("app/large".into())).len(),
        4
    );
}

#[test]
fn age_counts_from_the_replacement() {
    let mut registry = Registry::default();
    for (day, key, value) in [
        (0, "a", "1"),
        (1, "a", "2"),
        (100, "a", "3"),
        (0, "b", "1"),
        (100, "c", "1"),
    ] {
        put(&mut registry, day * DAY, key, value);
    }
    delete(&mut registry, 100 * DAY, "b");
    apply(
        &mut registry,
        Command::KvDelete {
            key: "c".into(),
            cas: None,
        },
    );
    for (day, left) in [(129, ["2 3", "1 -", "1 -"]), (131, ["3", "", ""])] {
        trim(&mut registry, day * DAY, HistoryLimits::default());
        assert_eq!(
            ["a", "b", "c"].map(|key| values(&registry, key)),
            left,
            "on day {day}"
        );
    }
    assert!(
        registry.versions(&Subject::Key("a".into()))[0]
            .author
            .is_some()
    );
}

#[test]
fn an_unrecorded_value_that_a_lock_overwrites_is_kept() {
    let mut registry = with_session(SessionBehavior::Delete);
    apply(&mut registry, set("a", b"settings", KvCondition::Always));
    let condition = KvCondition::Acquire {
        session: "s".into(),
        seen: registry.index(),
    };
    apply(&mut registry, at(0, set("a", b"holder", condition)));
    apply(&mut registry, Command::SessionDestroy { id: "s".into() });
    assert_eq!(values(&registry, "a"), "settings holder -");
}

#[test]
fn a_purged_secret_is_in_no_later_checkpoint() {
    let mut registry = Registry::default();
    for (key, value) in [
        ("a/1", "hunter2"),
        ("a/1", "new"),
        ("a/2", "hunter2"),
        ("b", "1"),
        ("b", "2"),
    ] {
        put(&mut registry, 0, key, value);
    }
    delete(&mut registry, 0, "a/2");
    let has_secret =
        |registry: &Registry| String::from_utf8_lossy(&bytes(registry)).contains("hunter2");
    assert!(has_secret(&registry));
    apply(
        &mut registry,
        Command::of_note(Note::Purge {
            subject: Subject::Key("a/".into()),
            is_prefix: true,
        }),
    );
    assert!(!has_secret(&registry));
    assert_eq!(
        ["a/1", "a/2", "b"].map(|key| values(&registry, key)),
        ["new", "", "1 2"]
    );
}

#[test]
fn a_purge_removes_the_named_versions_and_leaves_a_trace_for_the_maximum_age() {
    let mut registry = Registry::default();
    for value in ["1", "2", "hunter2", "2"] {
        put(&mut registry, 0, "a", value);
    }
    let subject = Subject::Key("a".into());
    let secret = registry.versions(&subject)[2].index;
    let author = Arc::new(Author {
        accessor: "ops".into(),
        ..Author::default()
    });
    let note = Note::PurgeBy {
        subject: subject.clone(),
        is_prefix: false,
        versions: vec![secret],
        author: author.clone(),
    };
    apply(&mut registry, Command::of_note(note));
    trim(&mut registry, 29 * DAY, HistoryLimits::default());
    assert_eq!(values(&registry, "a"), "1 2 2");
    assert_eq!(
        registry
            .purges(&subject)
            .map(|purge| purge.author.clone())
            .collect::<Vec<_>>(),
        [Some(author)]
    );
    assert_eq!(
        registry.history_under(&Subject::Config("".into())).count(),
        0
    );
    trim(&mut registry, 31 * DAY, HistoryLimits::default());
    assert_eq!(registry.purges(&subject).count(), 0);
}

#[test]
fn short_lived_keys_are_forgotten_after_an_hour() {
    let registry = beside_quiet_keys(HistoryLimits::default(), |registry| {
        apply(registry, Command::of_note(Note::ForgetShortLived));
        (0..1000).for_each(|n| put(registry, DAY, &format!("jobs/{n}"), "v"));
        delete(registry, DAY + 60, "jobs/");
        trim(registry, DAY + 3600, HistoryLimits::default());
        assert_eq!(values(registry, "jobs/7"), "v -");
        trim(registry, DAY + 3700, HistoryLimits::default());
    });
    assert!(
        registry.history_bytes() < 2048,
        "{}",
        registry.history_bytes()
    );
}

#[test]
fn short_lived_keys_of_an_earlier_release_stay_for_the_whole_age() {
    let limits = HistoryLimits::default();
    let mut registry = Registry::default();
    put(&mut registry, 0, "before", "v");
    put(&mut registry, 0, "across", "v");
    delete(&mut registry, 60, "before");
    // The log of that release has trims too, and is applied again after the upgrade.
    trim(&mut registry, 4000, limits);
    assert_eq!(values(&registry, "before"), "v -");

    apply(&mut registry, Command::of_note(Note::ForgetShortLived));
    delete(&mut registry, 120, "across");
    let mut registry = Registry::read_from(&mut bytes(&registry).as_slice()).unwrap();
    apply(&mut registry, Command::of_note(Note::ForgetShortLived));
    trim(&mut registry, 29 * DAY, limits);
    assert_eq!(values(&registry, "before"), "v -");
    assert_eq!(values(&registry, "across"), "");

    trim(&mut registry, 31 * DAY, limits);
    assert_eq!(values(&registry, "before"), "");
}

proptest! {
    #[test]
    fn notes_change_only_the_history_and_a_checkpoint_keeps_it(commands in history()) {
        let mut plain = Registry::default();
        let mut noted = Registry::default();
        trim(&mut noted, 0, HistoryLimits { versions: 3, bytes: 2500, ..HistoryLimits::default() });
        let mut restarted = noted.clone();
        for (count, command) in (0..).zip(commands) {
            let recorded = if count % 5 == 0 { command.clone() } else { at(count * 100, command.clone()) };
            prop_assert_eq!(apply(&mut plain, command), apply(&mut noted, recorded.clone()));
            apply(&mut restarted, recorded);
            if count % 7 == 0 {
                restarted = Registry::read_from(&mut bytes(&restarted).as_slice()).unwrap();
            }
            prop_assert!(noted.history_bytes() <= 2500);
        }
        prop_assert!(bytes(&noted).starts_with(&super::agreed_bytes(&plain)));
        prop_assert_eq!(bytes(&noted), bytes(&restarted));
        for subject in noted.history.rows().keys() {
            prop_assert!(noted.versions(subject).is_sorted_by(|one, next| one.index < next.index));
        }
    }
}

#[test]
fn a_false_premise_stops_the_write_and_its_note() {
    let mut registry = Registry::default();
    let if_unchanged = |seen, write| {
        let premise = Premise::Tree("app/".into(), seen);
        Command::If(Box::new(Conditional { premise, write }))
    };
    let deletion = |seen| {
        at(
            3,
            if_unchanged(seen, ConditionalWrite::KvDeletePrefix("app/".into())),
        )
    };
    let purge = |seen| {
        if_unchanged(seen, ConditionalWrite::Note).with_note(Some(Note::Purge {
            subject: Subject::Key("app/".into()),
            is_prefix: true,
        }))
    };
    let outcome =
        |registry: &mut Registry, command| registry.apply(command, &mut ChangedTopics::default());

    put(&mut registry, 1, "app/a", "1");
    let outdated = registry.index();
    put(&mut registry, 2, "app/a", "2");
    let seen = registry.index();
    put(&mut registry, 2, "other", "1");
    assert_eq!(
        outcome(&mut registry, deletion(outdated)),
        Outcome::Conflict
    );
    assert_eq!(values(&registry, "app/a"), "1 2");
    assert_eq!(
        outcome(&mut registry, deletion(seen)),
        Outcome::ConditionMet(true)
    );
    assert_eq!(values(&registry, "app/a"), "1 2 -");

    // The deletion is a change too.
    assert_eq!(outcome(&mut registry, purge(seen)), Outcome::Conflict);
    assert_eq!(values(&registry, "app/a"), "1 2 -");
    let seen = registry.index();
    apply(&mut registry, purge(seen));
    assert!(!values(&registry, "app/a").contains('2'));
}
