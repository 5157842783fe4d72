//! Restoring a whole state, sent in pieces: completely or not at all.

use super::*;
use crate::{PIECE_MAX, Piece, RestoreCommand};

fn filled(keys: u32) -> Registry {
    let mut registry = Registry::default();
    for n in 0..keys {
        apply(
            &mut registry,
            set(&format!("k/{n}"), &vec![7; 1 << 10], KvCondition::Always),
        );
    }
    registry
}

/// Restores a state as `Cluster::restore` does.
fn restore(registry: &mut Registry, state: &[u8], changed: &mut ChangedTopics) -> Outcome {
    let id = Text::from("r");
    let begin = RestoreCommand::Begin {
        id: id.clone(),
        size: state.len() as u64,
    };
    assert_eq!(
        registry.apply(Command::Restore(begin), changed),
        Outcome::Done
    );
    for (n, piece) in state.chunks(PIECE_MAX).enumerate() {
        let offset = (n * PIECE_MAX) as u64;
        let bytes = Piece(piece.into());
        let piece = RestoreCommand::Piece {
            id: id.clone(),
            offset,
            bytes,
        };
        assert_eq!(
            registry.apply(Command::Restore(piece), changed),
            Outcome::Done
        );
        assert!(
            !changed.is_replaced(),
            "the state is replaced by the last command only"
        );
    }
    registry.apply(Command::Restore(RestoreCommand::Finish { id }), changed)
}

#[test]
fn a_restored_state_replaces_the_whole_registry() {
    let kept = filled(600);
    let mut registry = filled(3);
    let mut changed = ChangedTopics::default();
    assert_eq!(
        restore(&mut registry, &bytes(&kept), &mut changed),
        Outcome::Done
    );
    assert!(changed.is_replaced());
    assert_eq!(bytes(&registry), bytes(&kept));
    assert_eq!(
        registry.restore_generation(),
        1,
        "older indexes are invalid"
    );
}

#[test]
fn a_replica_that_starts_during_a_restore_stays_identical() {
    let state = bytes(&filled(600));
    let mut one = filled(3);
    let mut two = filled(3);
    let id = Text::from("r");
    let commands = std::iter::once(RestoreCommand::Begin {
        id: id.clone(),
        size: state.len() as u64,
    })
    .chain(
        state
            .chunks(PIECE_MAX)
            .enumerate()
            .map(|(n, piece)| RestoreCommand::Piece {
                id: id.clone(),
                offset: (n * PIECE_MAX) as u64,
                bytes: Piece(piece.into()),
            }),
    )
    .chain([RestoreCommand::Finish { id: id.clone() }]);
    for command in commands {
        two = Registry::read_from(&mut bytes(&two).as_slice()).unwrap();
        let outcome = apply(&mut one, Command::Restore(command.clone()));
        assert_eq!(outcome, apply(&mut two, Command::Restore(command)));
        assert_eq!(bytes(&one), bytes(&two));
    }
    assert_eq!(bytes(&one), state);
}

#[test]
fn a_malformed_state_changes_nothing() {
    let mut damaged = bytes(&filled(5));
    damaged.truncate(damaged.len() / 2);
    let mut registry = filled(3);
    let before = bytes(&registry);
    let mut changed = ChangedTopics::default();
    assert!(matches!(
        restore(&mut registry, &damaged, &mut changed),
        Outcome::Refused(Refusal::Restore(_))
    ));
    assert!(changed.is_empty());
    assert_eq!(bytes(&registry), before);
}

#[test]
fn pieces_of_another_restore_are_refused() {
    let mut registry = filled(1);
    let mut ask = |command| apply(&mut registry, Command::Restore(command));
    let begin = |id: &str| RestoreCommand::Begin {
        id: id.into(),
        size: 2,
    };
    let piece = |id: &str, offset| RestoreCommand::Piece {
        id: id.into(),
        offset,
        bytes: Piece([1].into()),
    };
    let refused = |outcome| matches!(outcome, Outcome::Refused(Refusal::Restore(_)));
    assert!(refused(ask(piece("a", 0))));
    assert_eq!(ask(begin("a")), Outcome::Done);
    assert_eq!(ask(piece("a", 0)), Outcome::Done);
    assert!(
        refused(ask(piece("a", 0))),
        "the piece was already received"
    );
    assert!(refused(ask(piece("b", 1))));
    assert!(refused(ask(RestoreCommand::Finish { id: "b".into() })));
    assert_eq!(ask(begin("b")), Outcome::Done);
    assert!(refused(ask(RestoreCommand::Finish { id: "a".into() })));
    assert!(
        refused(ask(RestoreCommand::Finish { id: "b".into() })),
        "the state is incomplete"
    );
}

#[test]
fn a_restore_shares_equal_keys_and_replaces_the_others() {
    let kept = filled(30);
    let mut registry = filled(20);
    for key in ["a", "k/1", "k/15x", "z"] {
        apply(&mut registry, set(key, b"later", KvCondition::Always));
    }
    let before = registry.clone();
    assert_eq!(
        restore(&mut registry, &bytes(&kept), &mut ChangedTopics::default()),
        Outcome::Done
    );
    assert_eq!(bytes(&registry), bytes(&kept));
    assert!(std::sync::Arc::ptr_eq(
        registry.kv_get("k/2").unwrap(),
        before.kv_get("k/2").unwrap()
    ));
}
