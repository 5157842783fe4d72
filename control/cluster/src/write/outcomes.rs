//! Finds out from the log whether a write took effect when its response is lost.
//!
//! A node appends a unique mark to each log entry that it writes or has the leader write. When this
//! node applies an entry with such a mark, it knows the outcome. Decoding ignores bytes after the
//! commands. The mark also leads to the commands that the entry was encoded
//! from, so that this node need not decode them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use callboard_consensus::Committed;
use callboard_registry::Command;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// The length of a mark in bytes: long enough that no two are equal.
const MARK_LEN: usize = 16;

type Mark = [u8; MARK_LEN];

/// A log entry that this node has applied.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AppliedWrite {
    /// The state machine's response.
    pub(crate) answer: Vec<u8>,
    /// The index of the entry in the log.
    pub(crate) log_index: u64,
}

/// Whether a write took effect.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// This node has applied the write.
    Applied(AppliedWrite),
    /// This node has not applied it.
    NotApplied,
    /// This node received a whole state instead of log entries, which does not show single writes.
    Unknown,
}

struct AwaitedWrite {
    applied: oneshot::Sender<AppliedWrite>,
    commands: Option<Vec<Command>>,
}

/// The marks whose outcomes are awaited; clones share them.
#[derive(Clone)]
pub(crate) struct WriteOutcomes {
    awaited: Arc<Mutex<HashMap<Mark, AwaitedWrite>>>,
    /// Marks count up from a random number, because a random one for each would take a system
    /// call.
    first: u128,
    count: Arc<AtomicU64>,
    /// The last log entry with commands that this node has applied.
    last_applied: Arc<AtomicU64>,
}

impl Default for WriteOutcomes {
    fn default() -> WriteOutcomes {
        WriteOutcomes {
            awaited: Arc::default(),
            first: uuid::Uuid::new_v4().as_u128(),
            count: Arc::default(),
            last_applied: Arc::default(),
        }
    }
}

/// A write whose outcome is awaited.
pub(crate) struct PendingWrite {
    mark: Mark,
    outcomes: WriteOutcomes,
    outcome: oneshot::Receiver<AppliedWrite>,
}

impl WriteOutcomes {
    /// Appends a new mark to a log entry, which contains the `commands` if they are given.
    pub(crate) fn mark(
        &self,
        entry: &[u8],
        commands: Option<Vec<Command>>,
    ) -> (Vec<u8>, PendingWrite) {
        let mark: Mark = self
            .first
            .wrapping_add(self.count.fetch_add(1, Ordering::Relaxed).into())
            .to_be_bytes();
        let (applied, outcome) = oneshot::channel();
        self.awaited
            .lock()
            .insert(mark, AwaitedWrite { applied, commands });
        (
            [entry, &mark].concat(),
            PendingWrite {
                mark,
                outcomes: self.clone(),
                outcome,
            },
        )
    }

    /// Takes the commands of an entry that this node has marked.
    pub(crate) fn take_commands(&self, entry: &[u8]) -> Option<Vec<Command>> {
        self.awaited
            .lock()
            .get_mut(entry.last_chunk::<MARK_LEN>()?)?
            .commands
            .take()
    }

    /// Records that entries are applied, before readers can see their effect.
    pub(crate) fn note_applied(&self, entries: &[Committed<'_>]) {
        if let Some(last) = entries.last() {
            self.last_applied.store(last.log_index, Ordering::Release);
        }
    }

    /// The index of the last such entry; 0 if there was none since the state was replaced.
    pub(crate) fn last_applied(&self) -> u64 {
        self.last_applied.load(Ordering::Acquire)
    }

    /// Delivers the outcomes of applied entries, after readers can see their effect.
    pub(crate) fn deliver(&self, entries: &[Committed<'_>], answers: &[Vec<u8>]) {
        let mut awaited = self.awaited.lock();
        for (entry, answer) in entries.iter().zip(answers) {
            if awaited.is_empty() {
                return;
            }
            let Some(mark) = entry.data.last_chunk::<MARK_LEN>() else {
                continue;
            };
            if let Some(AwaitedWrite { applied, .. }) = awaited.remove(mark) {
                // A dropped receiver means that the proposer no longer waits.
                let _ = applied.send(AppliedWrite {
                    answer: answer.clone(),
                    log_index: entry.log_index,
                });
            }
        }
    }

    /// Gives up all awaited outcomes, because a whole state replaces the one that the log led to.
    pub(crate) fn give_up(&self) {
        self.awaited.lock().clear();
        self.last_applied.store(0, Ordering::Release);
    }
}

impl PendingWrite {
    /// Waits until this node has applied the write; `None` if that will not be known.
    pub(crate) async fn applied(&mut self) -> Option<AppliedWrite> {
        (&mut self.outcome).await.ok()
    }

    /// The effect as far as it is known, without waiting.
    pub(crate) fn effect(&mut self) -> Effect {
        match self.outcome.try_recv() {
            Ok(applied) => Effect::Applied(applied),
            Err(TryRecvError::Empty) => Effect::NotApplied,
            Err(TryRecvError::Closed) => Effect::Unknown,
        }
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.outcomes.awaited.lock().remove(&self.mark);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_applied_entry_delivers_its_outcome_to_the_node_that_marked_it() {
        let outcomes = WriteOutcomes::default();
        let (entry, mut pending) = outcomes.mark(b"entry", Some(Vec::new()));
        let (unknown, mut other) = outcomes.mark(b"entry", None);
        assert_eq!(
            [&unknown, &entry, &entry].map(|entry| outcomes.take_commands(entry)),
            [None, Some(Vec::new()), None]
        );
        assert_eq!(pending.effect(), Effect::NotApplied);
        let committed = |data| Committed {
            log_index: 7,
            term: 1,
            data,
        };
        outcomes.deliver(
            &[committed(b"short"), committed(&entry)],
            &[b"no".to_vec(), b"yes".to_vec()],
        );
        assert_eq!(
            pending.effect(),
            Effect::Applied(AppliedWrite {
                answer: b"yes".to_vec(),
                log_index: 7
            })
        );
        assert_eq!(other.effect(), Effect::NotApplied);
        outcomes.give_up();
        assert_eq!(other.effect(), Effect::Unknown);
        drop((pending, other));
        let (_, pending) = outcomes.mark(b"", None);
        drop(pending);
        assert!(
            outcomes.awaited.lock().is_empty(),
            "an abandoned write is not awaited"
        );
    }
}
