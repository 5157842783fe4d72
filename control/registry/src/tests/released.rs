//! What commit 6f27ba6 wrote stays readable: its log entries and its checkpoints.
//!
//! `released/log.bin` holds commands as that commit put them into the log,
//! `released/checkpoint.bin` the state that it reached by them. Both contain rows of every table.

use super::*;

const LOG: &[u8] = include_bytes!("released/log.bin");
const CHECKPOINT: &[u8] = include_bytes!("released/checkpoint.bin");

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
    assert!(
        bytes(&registry).starts_with(CHECKPOINT),
        "the state differs from the released one"
    );
}

#[test]
fn a_released_checkpoint_is_read_and_written_unchanged() {
    let registry = Registry::read_from(&mut &*CHECKPOINT).unwrap();
    assert!(
        bytes(&registry).starts_with(CHECKPOINT),
        "the checkpoint is written differently"
    );
}
