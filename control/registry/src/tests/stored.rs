//! What commit 6f27ba6 wrote stays readable: its log entries and its checkpoints.
//!
//! `stored/log.bin` holds commands as that commit put them into the log,
//! `stored/checkpoint.bin` the state that it reached by them. Both contain rows of every table.

use super::*;

const LOG: &[u8] = include_bytes!("stored/log.bin");
const CHECKPOINT: &[u8] = include_bytes!("stored/checkpoint.bin");

/// After its first byte, a later format begins with the bytes of an earlier one.
fn has_stored_rows(registry: &Registry) -> bool {
    bytes(registry)[1..].starts_with(&CHECKPOINT[1..])
}

#[test]
fn released_log_entries_have_the_same_effect() {
    let commands: Vec<Command> = postcard::from_bytes(LOG).unwrap();
    assert_eq!(
        postcard::to_stdvec(&commands).unwrap(),
        LOG,
        "commands keep their encoding"
    );
    let mut registry = Registry::default();
    for command in commands {
        apply(&mut registry, command);
    }
    assert!(has_stored_rows(&registry));
}

#[test]
fn a_released_checkpoint_is_read_and_written_unchanged() {
    let registry = Registry::read_from(&mut &*CHECKPOINT).unwrap();
    assert!(has_stored_rows(&registry));
}

#[test]
fn a_huge_length_anywhere_in_a_checkpoint_is_no_reason_to_allocate() {
    let mut registry = Registry::read_from(&mut &*CHECKPOINT).unwrap();
    let fact = Fact {
        version: 1,
        holds: true,
    };
    let facts = &mut registry.federation.facts;
    facts.insert(FactKey::Admitted("dc2".into()), fact);
    let whole = bytes(&registry);
    let read = Registry::read_from(&mut whole.as_slice()).unwrap();
    assert_eq!(read.federation, registry.federation);

    // No machine has that much memory, so an attempt ends the test.
    let huge = postcard::to_stdvec(&(1_u64 << 50)).unwrap();
    for place in 0..whole.len() {
        let damaged = [&whole[..place], &huge, &whole[place + 1..]].concat();
        if let Ok(read) = Registry::read_from(&mut damaged.as_slice()) {
            assert_eq!(read.verify(), Ok(()), "at byte {place}");
        }
    }
}
