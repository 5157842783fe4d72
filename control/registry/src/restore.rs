//! Replaces the whole state with one from a backup.
//!
//! A state is larger than a log entry, so it arrives in pieces, which are stored here (and in checkpoints) until the
//! last one has arrived. Then it is parsed and replaces everything at once. A new restore discards the pieces of an
//! unfinished one. An invalid state is refused without other changes.

use imbl::Vector;

use crate::command::{Outcome, RESTORE_MAX, Refusal, RestoreCommand};
use crate::state::Registry;
use crate::table::Staged;
use crate::topic::ChangedTopics;

impl Registry {
    pub(crate) fn apply_restore(&mut self, command: RestoreCommand, touched: &mut ChangedTopics) -> Outcome {
        let refuse = |text: String| Outcome::Refused(Refusal::Restore(text));
        match command {
            RestoreCommand::Begin { size, .. } if size > RESTORE_MAX => {
                refuse(format!("a state of {size} bytes; at most {RESTORE_MAX} are accepted"))
            }
            RestoreCommand::Begin { id, size } => {
                self.staged = Some(Staged { id, size, length: 0, pieces: Vector::new() });
                Outcome::Done
            }
            RestoreCommand::Piece { id, offset, bytes } => match &mut self.staged {
                Some(staged) if staged.id == id && staged.takes(offset, &bytes) => {
                    staged.length += bytes.0.len() as u64;
                    staged.pieces.push_back(bytes);
                    Outcome::Done
                }
                _ => refuse("another restore began, or a piece is not the next one".to_owned()),
            },
            RestoreCommand::Finish { id } => match self.staged.take_if(|staged| staged.id == id) {
                Some(staged) if staged.length == staged.size => match Registry::read_from(&mut &*staged.whole()) {
                    Ok(restored) => {
                        *self = Registry { staged: None, ..restored.replacing(self) };
                        touched.replace();
                        Outcome::Done
                    }
                    Err(error) => refuse(error.to_string()),
                },
                Some(staged) => refuse(format!("{} of {} bytes came", staged.length, staged.size)),
                None => refuse("another restore began".to_owned()),
            },
        }
    }
}
