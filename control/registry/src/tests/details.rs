//! The details of rows reach every reader that knows them, and harm none that does not.

use callboard_proto::condition::{Cause, Condition};
use serde_json::json;

use super::*;

fn register() -> Command {
    let check = check_of(node_name(0), "alive", CheckStatus::Passing);
    Command::Register(Box::new(Registration {
        node: Node {
            name: node_name(0),
            ..Node::default()
        },
        node_update: NodeUpdate::Put,
        instance: None,
        checks: vec![CheckRow::of_application(check).into_new(false)],
        checks_replace: false,
    }))
}

/// An update whose output does not tell its condition.
fn fail(condition: Option<Condition>) -> Command {
    Command::UpdateCheck {
        node: node_name(0),
        id: CheckId::parse("alive").unwrap(),
        status: CheckStatus::Critical,
        output: "goodbye".into(),
        condition,
    }
}

fn after(commands: Vec<Command>) -> Registry {
    let mut registry = Registry::default();
    for command in commands {
        assert_eq!(apply(&mut registry, command), Outcome::Done);
    }
    registry
}

fn the_check(registry: &Registry) -> &CheckRow {
    registry.check(&node_name(0), "alive").unwrap()
}

#[test]
fn details_survive_a_registration_a_checkpoint_and_an_excerpt() {
    let registry = after(vec![
        register(),
        fail(Some(Condition::DRAINING)),
        register(),
    ]);
    let check = the_check(&registry);
    assert_eq!(check.details.condition, Condition::DRAINING);
    assert!(check.is_of_application() && check.shown_definition.is_empty());

    let restored = Registry::read_from(&mut &*bytes(&registry)).unwrap();
    assert_eq!(the_check(&restored), check);

    let sent = registry.excerpt(&node_name(0), &[]).encode();
    let at_agent = Registry::from(Excerpt::decode(&sent).unwrap());
    assert_eq!(the_check(&at_agent), check);
}

#[test]
fn a_reader_without_details_reaches_the_same_state() {
    let timed_out = Some(Condition::caused_by(Cause::TimedOut));
    let commands = vec![register(), fail(Some(Condition::DRAINING)), fail(timed_out)];
    let mut entry = postcard::to_stdvec(&commands).unwrap();
    commands.append_details(&mut entry);

    let without_details = postcard::from_bytes(&entry).unwrap();
    let [new, old] = [commands, without_details].map(|commands| {
        let mut state = Vec::new();
        after(commands).write_agreed_state(&mut state).unwrap();
        state
    });
    assert_eq!(new, old);
}

#[test]
fn a_reader_skips_the_fields_and_values_of_a_later_release() {
    let mut rest = Vec::new();
    let later = json!({
        "nodes": [{"rack": 7}],
        "checks": [{"exit_code": 2, "condition": {"phase": "draining", "cause": "out-of-memory"}}],
    });
    appendix::append(&mut rest, &later);
    rest.extend_from_slice(b"\xffsuffix");

    let mut check = the_check(&after(vec![register()])).clone();
    assert_eq!(check.read_details(&rest), b"\xffsuffix");
    assert_eq!(check.details.condition, Condition::DRAINING);
    assert!(check.is_of_application());
}

#[test]
fn a_damaged_appendix_counts_as_none() {
    let mut whole = Vec::new();
    fail(Some(Condition::DRAINING)).append_details(&mut whole);

    for length in 0..whole.len() {
        let mut command = fail(None);
        assert_eq!(command.read_details(&whole[..length]), &whole[..length]);
        assert_eq!(command, fail(None));
    }
}

#[test]
fn the_marks_of_an_earlier_release_are_written_as_they_were_read() {
    for (owner, mark, is_of_application, reader) in [
        (CheckOwner::Agent, "", false, None),
        (CheckOwner::Agent, " ", true, None),
        (CheckOwner::Agent, "accessor", false, Some("accessor")),
        (CheckOwner::Catalog, r#"{"TCP":"a:1"}"#, false, None),
    ] {
        let released = Check {
            owner,
            shown_definition: mark.into(),
            ..check_of(node_name(0), "alive", CheckStatus::Passing)
        };
        let stored = postcard::to_stdvec(&released).unwrap();

        let row: CheckRow = postcard::from_bytes(&stored).unwrap();
        assert_eq!(row.is_of_application(), is_of_application);
        assert_eq!(row.details.reader.as_deref(), reader);
        assert_eq!(postcard::to_stdvec(&row).unwrap(), stored);
    }
}
