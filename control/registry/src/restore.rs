//! Replaces the whole state with one from a backup.
//!
//! A state is larger than a log entry, so it arrives in pieces, which are stored here (and in checkpoints) until the
//! last one has arrived. Then it is parsed and replaces everything at once. A new restore discards the pieces of an
//! unfinished one. An invalid state is refused without other changes.

use callboard_proto::text::Text;

use crate::command::{ADDRESS_COMMANDS, Outcome, RESTORE_MAX, RESTORE_RELEASED_MAX, Refusal, RestoreCommand};
use crate::state::Registry;
use crate::table::Staged;
use crate::topic::ChangedTopics;

impl Registry {
    /// A copy without the pieces of an unfinished restore, whose space a reader must not keep from being freed.
    #[must_use]
    pub fn for_readers(&self) -> Registry {
        Registry { staged: self.staged.as_ref().map(Staged::without_pieces), ..self.clone() }
    }

    /// The id of the unfinished restore, and how many of its bytes have arrived.
    #[must_use]
    pub fn restore_progress(&self) -> Option<(Text, u64)> {
        self.staged.as_ref().map(|staged| (staged.id.clone(), staged.length))
    }

    /// The number of the commands that members must read to restore a state with these first bytes and this size.
    #[must_use]
    pub fn commands_to_restore(beginning: &[u8], size: u64) -> u32 {
        Registry::commands_in(beginning).max(if size > RESTORE_RELEASED_MAX { ADDRESS_COMMANDS } else { 0 })
    }

    pub(crate) fn apply_restore(&mut self, command: RestoreCommand, touched: &mut ChangedTopics) -> Outcome {
        let refuse = |text: String| Outcome::Refused(Refusal::Restore(text));
        match command {
            RestoreCommand::Begin { size, .. } if size > RESTORE_MAX => {
                refuse(format!("a state of {size} bytes; at most {RESTORE_MAX} are accepted"))
            }
            RestoreCommand::Begin { id, size } => {
                self.staged = Some(Staged::new(id, size));
                Outcome::Done
            }
            RestoreCommand::Piece { id, offset, bytes } => match &mut self.staged {
                Some(staged) if staged.id == id && staged.takes(offset, &bytes) => {
                    staged.push(bytes, self.spool.as_deref());
                    Outcome::Done
                }
                _ => refuse("another restore began, or a piece is not the next one".to_owned()),
            },
            RestoreCommand::Finish { id } => match self.staged.take_if(|staged| staged.id == id) {
                Some(staged) if staged.length == staged.size => match self.read_sharing(&mut staged.into_reader()) {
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
