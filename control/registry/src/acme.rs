//! Applies and reads what edges share to get certificates by ACME.
//!
//! The rows hold private keys, so they have no history. Their names keep their case, as the rules
//! of access control do.

use std::sync::Arc;

use callboard_proto::Index;

use crate::command::{AcmeCommand, Outcome};
use crate::state::{Change, Registry};
use crate::table::AcmeRows;
use crate::table::stored::OneValue;
use crate::topic::Topic;

impl Registry {
    /// The rows of the edges with a name.
    #[must_use]
    pub fn acme(&self, edge: &str) -> Option<&AcmeRows> {
        self.acme.get(edge)
    }

    /// The index of a row. A deleted one leaves no trace, so an absent one has the newest index.
    pub(crate) fn acme_index(&self, edge: &str) -> Index {
        self.acme(edge).map_or(self.index, |row| row.modified)
    }

    pub(crate) fn apply_acme(&mut self, command: AcmeCommand, change: &mut Change<'_>) -> Outcome {
        match command {
            AcmeCommand::Put { edge, write } => {
                let mut rows = self.acme(&edge).cloned().unwrap_or_default();
                let present = rows.present(&write);
                if present.modify_index() != write.row.modify_index() {
                    return Outcome::ConditionMet(false);
                }

                if present != write.row {
                    rows.modified = change.touch(Topic::Acme(edge.clone()));
                    let of_ca = Arc::make_mut(&mut rows.state).entry(write.directory);
                    of_ca.or_default().put(write.row, rows.modified);
                    self.acme.insert(edge, rows);
                }
                Outcome::ConditionMet(true)
            }
            AcmeCommand::Set { edge, body, cas } => {
                let known = self.acme(&edge);
                if known.map_or(Index::ZERO, |rows| rows.modified) != cas {
                    return Outcome::ConditionMet(false);
                }
                if known.is_some_and(|rows| OneValue::of(rows).body == body) {
                    return Outcome::ConditionMet(true);
                }

                let modified = change.at;
                let Ok(rows) = (OneValue { body, modified }).rows() else {
                    return Outcome::ConditionMet(false);
                };
                change.touch(Topic::Acme(edge.clone()));
                self.acme.insert(edge, rows);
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
    use callboard_proto::api::acme::{HostState, IssuedCertificate, Row, RowWrite};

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

    /// An empty chain stands for a host without a certificate.
    fn put(host: &str, chain: &str, cas: u64) -> AcmeCommand {
        let state = HostState {
            certificate: (!chain.is_empty()).then(|| IssuedCertificate {
                chain: chain.to_owned(),
                ..IssuedCertificate::default()
            }),
            retry_at: 1,
            modify_index: Index(cas),
            ..HostState::default()
        };
        let write = Box::new(RowWrite {
            directory: "ca".to_owned(),
            row: Row::Host(host.to_owned(), Arc::new(state)),
        });
        let command = AcmeCommand::Put {
            edge: "edge".into(),
            write,
        };
        postcard::from_bytes(&postcard::to_stdvec(&command).expect("it encodes"))
            .expect("it decodes")
    }

    #[test]
    fn each_host_has_an_index_of_its_own() {
        let mut registry = Registry::default();
        assert!(apply(&mut registry, put("a", "first", 0)));
        assert!(apply(&mut registry, put("b", "first", 0)));
        assert!(!apply(&mut registry, put("a", "second", 0)));
        assert!(!apply(&mut registry, put("a", "second", 2)));
        assert!(apply(&mut registry, put("a", "second", 1)));
    }

    #[test]
    fn a_restore_keeps_the_living_certificate_of_each_host_and_adds_the_others() {
        let [mut saved, living] = [
            [("a", "saved"), ("b", "saved"), ("c", "saved")],
            [("a", "living"), ("b", ""), ("d", "living")],
        ]
        .map(|hosts| {
            let mut registry = Registry::default();
            for (host, chain) in hosts {
                apply(&mut registry, put(host, chain, 0));
            }
            registry.acme("edge").unwrap().clone()
        });

        saved.keep(&living);
        let hosts = saved.state["ca"].hosts.values();
        let chains: Vec<_> = hosts
            .map(|it| &it.certificate.as_ref().unwrap().chain)
            .collect();
        assert_eq!(chains, ["living", "saved", "saved", "living"]);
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

        let stored = registry.acme("edge").unwrap().for_edges();
        assert_eq!(stored.state.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(stored.modify_index, Index(2));
        assert!(registry.acme("EDGE").is_none());
    }

    #[test]
    fn a_checkpoint_keeps_the_row_until_it_is_deleted() {
        let mut registry = Registry::default();
        apply(&mut registry, put("a", "first", 0));
        apply(&mut registry, put("b", "second", 0));
        let read = Registry::read_from(&mut &checkpoint(&registry)[..]).unwrap();
        assert_eq!(read.acme, registry.acme);

        let edge = "edge".into();
        assert!(apply(&mut registry, AcmeCommand::Delete { edge }));
        let read = Registry::read_from(&mut &checkpoint(&registry)[..]).unwrap();
        assert!(read.acme("edge").is_none());
    }
}
