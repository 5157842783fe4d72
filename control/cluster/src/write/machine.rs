//! Applies committed log entries to the registry and wakes waiting readers.
//!
//! An entry is a batch of commands. Each round publishes the registry once, then wakes readers, and
//! only then returns the outcomes: an acknowledged write is visible.

use std::collections::BTreeSet;
use std::io::{Error, ErrorKind, Read, Result};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arc_swap::ArcSwap;
use callboard_consensus::machine::CheckpointWriter;
use callboard_consensus::{Committed, Machine, long_work};
use callboard_registry::{ChangedTopics, Command, MeshWrite, Outcome, Refusal, Registry};
use tracing::error;

use crate::watch::Hub;
use crate::write::log_entry::{self, Unreadable};
use crate::write::outcomes::WriteOutcomes;
use crate::write::spool::FileSpool;
use crate::write::state_hash::StateHashes;

/// The state machine of the Raft log.
pub(crate) struct RegistryMachine {
    registry: Registry,
    published: Arc<ArcSwap<Registry>>,
    hub: Hub,
    outcomes: WriteOutcomes,
    pub(crate) hashes: Arc<StateHashes>,
    spool: Arc<FileSpool>,
}

impl RegistryMachine {
    pub(crate) fn new(
        published: Arc<ArcSwap<Registry>>,
        hub: Hub,
        outcomes: WriteOutcomes,
    ) -> RegistryMachine {
        RegistryMachine {
            registry: Registry::default(),
            published,
            hub,
            outcomes,
            hashes: Arc::default(),
            spool: Arc::default(),
        }
    }

    /// Sets where a new machine keeps the pieces of a restore.
    pub(crate) fn with_spool(self, spool: FileSpool) -> RegistryMachine {
        let spool = Arc::new(spool);
        RegistryMachine {
            registry: Registry::with_spool(spool.clone()),
            spool,
            ..self
        }
    }

    fn replace(&mut self, registry: Registry) {
        self.registry = registry.replacing(&self.registry);
        self.publish();
        self.outcomes.give_up();
        self.hashes.forget();
        #[cfg(feature = "bugs")]
        if callboard_consensus::bugs::Bug::LostWakeUp.is_on() {
            return;
        }
        self.hub.abandon();
    }

    fn publish(&self) {
        self.published.store(Arc::new(self.registry.for_readers()));
    }
}

/// Decodes the outcomes of one entry.
pub(crate) fn decode_outcomes(answer: &[u8]) -> postcard::Result<Vec<Outcome>> {
    postcard::from_bytes(answer)
}

/// The commands of a committed entry; none if its bytes are malformed.
fn read(entry: &Committed<'_>, own: &WriteOutcomes) -> Result<Vec<Command>> {
    // An entry that names a release may differ from what this node proposed: the leader converts
    // mesh writes.
    if let Some(batch) = own
        .take_commands(entry.data)
        .filter(|_| !log_entry::names_release(entry.data))
    {
        debug_assert!(
            log_entry::decode(entry.data).is_ok_and(|decoded| decoded == batch),
            "other nodes apply the same"
        );
        return Ok(batch);
    }
    match log_entry::decode(entry.data) {
        Ok(batch) => Ok(batch),
        Err(error @ Unreadable::NeedsRelease(_)) => Err(Error::new(ErrorKind::Unsupported, error)),
        Err(error @ Unreadable::Malformed(_)) => {
            let log_index = entry.log_index;
            let error = &error as &dyn std::error::Error;
            error!(
                log_index,
                error, "skipping a log entry without commands, as every node does"
            );
            Ok(Vec::new())
        }
    }
}

/// Whether a command may touch the whole state, so that heartbeats must not wait for it.
fn may_take_long(command: &Command) -> bool {
    match command.plain() {
        Command::DeregisterNode { .. }
        | Command::KvDeletePrefix { .. }
        | Command::Restore(_)
        | Command::If(_)
        | Command::Site(_)
        | Command::Txn(_)
        | Command::KeepAddresses(MeshWrite::Txn(_)) => true,
        Command::Register(_)
        | Command::DeregisterInstance { .. }
        | Command::DeregisterCheck { .. }
        | Command::UpdateCheck { .. }
        | Command::KvSet { .. }
        | Command::KvDelete { .. }
        | Command::ConfigSet { .. }
        | Command::ConfigDelete { .. }
        | Command::Connect(_)
        | Command::SessionCreate(_)
        | Command::SessionDestroy { .. }
        | Command::Acl(_)
        | Command::Query(_)
        | Command::Autopilot(_)
        | Command::SetCoordinates(_)
        | Command::Replicate(_)
        | Command::Federate(_)
        | Command::Release(_)
        | Command::Bridge(_)
        | Command::Acme(_)
        | Command::Decide(_)
        | Command::KeepAddresses(MeshWrite::Register(_) | MeshWrite::Decide(_))
        | Command::Noted(..) => false,
    }
}

/// Applies committed log entries to the registry in order. Returns the encoded outcomes of each
/// entry, and the topics whose readers must be woken. `local_writes` has the commands that this
/// node has proposed, which saves decoding them.
///
/// An entry whose application panics is refused as a whole: the panic depends on the state and the
/// entry only, so every node refuses it. After an error the registry is unchanged.
fn apply_all(
    registry: &mut Registry,
    entries: &[Committed<'_>],
    local_writes: &WriteOutcomes,
    hashes: &StateHashes,
    apply: impl Fn(&mut Registry, Command, &mut ChangedTopics) -> Outcome,
) -> Result<(Vec<Vec<u8>>, ChangedTopics)> {
    let before = registry.clone();
    let mut refused = BTreeSet::new();
    // After a panic the registry may be half changed. So it is reset to `before`, and all entries
    // are applied again, except those in `refused`.
    loop {
        let mut answers = Vec::with_capacity(entries.len());
        let mut changed = ChangedTopics::default();
        let applied = catch_unwind(AssertUnwindSafe(|| -> Result<()> {
            for entry in entries {
                // At this entry every node hashes its registry, so that the leader can find one
                // that differs. The clone keeps the state while later entries are applied.
                if entry.data == log_entry::COMPARE {
                    hashes.request(entry.log_index, registry.clone());
                }
                let batch = read(entry, local_writes)?.into_iter();
                let outcomes: Vec<Outcome> = if refused.contains(&entry.log_index) {
                    batch
                        .map(|_| Outcome::Refused(Refusal::Inapplicable))
                        .collect()
                } else {
                    batch
                        .map(|command| apply(registry, command, &mut changed))
                        .collect()
                };
                answers.push(postcard::to_allocvec(&outcomes).map_err(Error::other)?);
            }
            Ok(())
        }));

        match applied {
            Ok(Ok(())) => return Ok((answers, changed)),
            Ok(Err(error)) => {
                *registry = before;
                return Err(error);
            }
            Err(_) => {
                // Each entry before the one that panicked has added one element to `answers`, so
                // their number is its position.
                let log_index = entries[answers.len()].log_index;
                error!(
                    log_index,
                    "applying a log entry panicked; refusing it, as every node does"
                );
                refused.insert(log_index);
                *registry = before.clone();
            }
        }
    }
}

impl Machine for RegistryMachine {
    /// Applies committed entries to the registry, publishes the new state, wakes its readers, and
    /// returns the encoded outcomes of each entry.
    fn apply(&mut self, entries: &[Committed<'_>]) -> Result<Vec<Vec<u8>>> {
        let apply = |registry: &mut Registry, command: Command, changed: &mut ChangedTopics| {
            // A command that may touch the whole state must not hold up the heartbeats of Raft.
            if may_take_long(&command) {
                long_work(|| registry.apply(command, changed))
            } else {
                registry.apply(command, changed)
            }
        };

        let (answers, changed) = apply_all(
            &mut self.registry,
            entries,
            &self.outcomes,
            &self.hashes,
            apply,
        )?;
        // A snapshot that is being restored arrives in pieces, which the spool keeps. A node that
        // has lost one stops here, before it publishes a state that differs from the others.
        self.spool.check()?;

        // The order matters: note the log index, publish the state, wake its readers, and only then
        // tell the writers.
        self.outcomes.note_applied(entries);
        // The pieces of a restore change no topic. The state is published for them too, because
        // their sender reads the progress from it.
        if !changed.is_empty()
            || self.registry.restore_progress() != self.published.load().restore_progress()
        {
            self.publish();
            if changed.is_replaced() {
                self.hub.abandon();
            } else {
                self.hub.publish(&changed);
            }
        }
        self.outcomes.deliver(entries, &answers);
        Ok(answers)
    }

    fn checkpoint(&self) -> CheckpointWriter {
        let state = self.registry.clone();
        Box::new(move |writer| state.write_to(writer).map_err(Error::other))
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<()> {
        let restored = self
            .registry
            .read_sharing(from)
            .map_err(|error| Error::new(ErrorKind::InvalidData, error))?;
        self.replace(restored);
        Ok(())
    }

    fn clear(&mut self) -> Result<()> {
        self.replace(Registry::with_spool(self.spool.clone()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use callboard_proto::text::Text;

    use super::*;
    use callboard_registry::KvCondition;

    fn set(key: &str) -> Command {
        let key = Text::from(key);
        let value = Arc::from(*b"v");
        Command::KvSet {
            key,
            value,
            flags: 0,
            condition: KvCondition::Always,
        }
    }

    #[test]
    fn an_entry_that_panics_is_refused_and_the_others_are_applied() {
        let entries = [&[set("a")][..], &[set("half"), set("panic")], &[set("b")]];
        let entries = entries.map(|batch| log_entry::encode(batch).unwrap());
        let entries: Vec<_> = (1..)
            .zip(&entries)
            .map(|(log_index, data)| Committed {
                log_index,
                term: 1,
                data,
            })
            .collect();
        let mut registry = Registry::default();
        let (answers, _) = apply_all(
            &mut registry,
            &entries,
            &WriteOutcomes::default(),
            &StateHashes::default(),
            |registry, command, changed| {
                assert_ne!(command, set("panic"));
                registry.apply(command, changed)
            },
        )
        .unwrap();
        let outcomes: Vec<_> = answers
            .iter()
            .map(|answer| decode_outcomes(answer).unwrap())
            .collect();
        let refused = || Outcome::Refused(Refusal::Inapplicable);
        assert_eq!(outcomes[1], [refused(), refused()]);
        assert_eq!((outcomes[0].len(), outcomes[2].len()), (1, 1));
        let mut expected = Registry::default();
        for key in ["a", "b"] {
            expected.apply(set(key), &mut ChangedTopics::default());
        }
        let bytes = |registry: &Registry| {
            let mut bytes = Vec::new();
            registry.write_to(&mut bytes).unwrap();
            bytes
        };
        assert_eq!(bytes(&registry), bytes(&expected));
    }
}
