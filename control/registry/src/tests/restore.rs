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

fn after(mut registry: Registry, history: Vec<Command>) -> Registry {
    for command in history {
        apply(&mut registry, command);
    }
    registry
}

fn with_access_control() -> impl Strategy<Value = Vec<Command>> {
    proptest::collection::vec(prop_oneof![3 => command(), 1 => acl::command()], 1..80)
}

/// Each lock of `present` has the same holder afterwards, or a delay if its session has ended.
fn assert_locks_stay(present: &Registry, restored: &Registry) {
    for (id, key) in &present.locks {
        if restored.session(id).is_some() {
            assert_eq!(restored.kv_get(key), present.kv_get(key));
        } else {
            let has_delay = !present.sessions[id].lock_delay.is_zero();
            assert!(restored.lock_delay(key).is_some() || !has_delay, "{key}");
        }
    }
    for key in present.lock_delays.keys() {
        assert!(restored.lock_delay(key).is_some(), "{key}");
    }
}

proptest! {
    #[test]
    fn a_snapshot_of_the_same_cluster_turns_back_keys_but_no_session_token_or_root(
        first in with_access_control(),
        later in with_access_control(),
    ) {
        let saved = after(Registry::default(), first);
        let present = after(saved.clone(), later);
        let how = Restoring { is_own: true, revives: false };
        let restored = saved.clone().restored_over(&present, "r".into(), how).unwrap();

        assert_locks_stay(&present, &restored);
        prop_assert!(restored.sessions.keys().all(|id| present.session(id).is_some()));
        prop_assert!(restored.acl_tokens().eq(present.acl_tokens()));
        prop_assert!(restored.ca_roots().eq(present.ca_roots()));
        for entry in saved.kv_under("").filter(|entry| entry.session.is_empty()) {
            if present.kv_get(&entry.key).is_none_or(|now| now.session.is_empty()) {
                prop_assert_eq!(&restored.kv_get(&entry.key).unwrap().value, &entry.value);
            }
        }

        let again = Registry::read_from(&mut bytes(&restored).as_slice()).unwrap();
        prop_assert_eq!(bytes(&again), bytes(&restored));
    }

    #[test]
    fn any_snapshot_fits_over_any_state_and_leaves_its_locks(
        saved in with_access_control(),
        present in with_access_control(),
        is_own: bool,
    ) {
        let saved = after(Registry::default(), saved);
        let present = after(Registry::default(), present);
        let how = Restoring { is_own, revives: true };
        let restored = saved.clone().restored_over(&present, "r".into(), how).unwrap();

        assert_locks_stay(&present, &restored);
        prop_assert!(restored.index() > present.index());
        for token in saved.acl_tokens() {
            prop_assert_eq!(restored.acl_token(&token.accessor), Some(token));
        }
    }
}
