//! Applies and reads what edges share to get certificates by ACME.
//!
//! The rows hold private keys, so they have no history. Their names keep their case, as the rules
//! of access control do.

use callboard_proto::Index;

use crate::command::{AcmeCommand, Outcome};
use crate::state::{Change, Registry};
use crate::table::AcmeRow;
use crate::topic::Topic;

impl Registry {
    /// The row of the edges with a name.
    #[must_use]
    pub fn acme(&self, edge: &str) -> Option<&AcmeRow> {
        self.acme.get(edge)
    }

    /// The index of a row. A deleted one leaves no trace, so an absent one has the newest index.
    pub(crate) fn acme_index(&self, edge: &str) -> Index {
        self.acme(edge).map_or(self.index, |row| row.modified)
    }

    pub(crate) fn apply_acme(&mut self, command: AcmeCommand, change: &mut Change<'_>) -> Outcome {
        match command {
            AcmeCommand::Set { edge, body, cas } => {
                let known = self.acme(&edge);
                if known.map_or(Index::ZERO, |row| row.modified) != cas {
                    return Outcome::ConditionMet(false);
                }

                if known.is_none_or(|row| row.body != body) {
                    let modified = change.touch(Topic::Acme(edge.clone()));
                    self.acme.insert(edge, AcmeRow { body, modified });
                }
                Outcome::ConditionMet(true)
            }
            AcmeCommand::Delete { edge } => {
                let existed = self.acme.remove(&edge).is_some();
                if existed {
                    change.touch(Topic::Acme(edge));
                }
                Outcome::ConditionMet(existed)
            }
        }
    }

    /// No row's index is in the future.
    pub(crate) fn verify_acme(&self) -> Result<(), String> {
        match self.acme.iter().find(|(_, row)| row.modified > self.index) {
            Some((edge, _)) => Err(format!("the ACME state of {edge} is past the index")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Hidden};
    use crate::topic::ChangedTopics;

    fn apply(registry: &mut Registry, command: AcmeCommand) -> bool {
        let outcome = registry.apply(Command::Acme(command), &mut ChangedTopics::default());
        outcome == Outcome::ConditionMet(true)
    }

    fn set(body: &str, cas: u64) -> AcmeCommand {
        AcmeCommand::Set {
            edge: "edge".into(),
            body: Hidden::new(body),
            cas: Index(cas),
        }
    }

    fn checkpoint(registry: &Registry) -> Vec<u8> {
        let mut bytes = Vec::new();
        registry.write_to(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_the_writer_with_the_last_index_succeeds() {
        let mut registry = Registry::default();
        assert!(apply(&mut registry, set("{}", 0)));
        assert!(!apply(&mut registry, set(r#"{"a":{}}"#, 0)));
        assert!(apply(&mut registry, set(r#"{"b":{}}"#, 1)));

        let stored = registry.acme("edge").unwrap().read().unwrap();
        assert_eq!(stored.state.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(stored.modify_index, Index(2));
        assert!(registry.acme("EDGE").is_none());
    }

    #[test]
    fn a_checkpoint_keeps_the_row_until_it_is_deleted() {
        let mut registry = Registry::default();
        apply(&mut registry, set("{}", 0));
        let read = Registry::read_from(&mut &checkpoint(&registry)[..]).unwrap();
        assert_eq!(read.acme, registry.acme);

        let edge = "edge".into();
        assert!(apply(&mut registry, AcmeCommand::Delete { edge }));
        let read = Registry::read_from(&mut &checkpoint(&registry)[..]).unwrap();
        assert!(read.acme("edge").is_none());
    }
}
