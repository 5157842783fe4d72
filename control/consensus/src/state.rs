//! Feeds committed entries to the machine, and takes and restores its checkpoints, for the
//! consensus engine.
//!
//! It groups entries into calls of [`Machine::apply`] and responds to proposers after the machine
//! has published the new state. `maintenance` decides when a checkpoint is taken, `checkpoint`
//! where it is stored.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::checkpoint::{Checkpoint, CheckpointStore, Snapshot};
use crate::folder::unblock;
use crate::log::cache::weight;
use crate::long_work::long_work;
use crate::machine::{CheckpointWriter, Committed, Machine};
use crate::types::{Entry, LogId, Membership, Meta, Types};

/// The consensus engine around this state.
pub(crate) type Engine = openraft::Raft<Types, State>;

/// The maximum number of entries in one call of the machine. It bounds how long the first proposer
/// waits.
const APPLY_MAX: usize = 4096;
/// Applying more bytes of entries than this may take many milliseconds.
const LONG_WORK_BYTES: u64 = 32 << 10;

/// What other tasks know about the applied entries.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    /// Bytes of log entries since the process started.
    pub(crate) bytes: AtomicU64,
    /// Whether the state is known to differ from the leader's.
    pub(crate) diverged: watch::Sender<bool>,
}

impl Applied {
    fn end_divergence(&self) {
        self.diverged.send_if_modified(std::mem::take);
    }
}

/// The machine, with the last entry and the membership applied to it.
pub(crate) struct State {
    /// Absent only while a checkpoint is being restored on a blocking thread.
    machine: Option<Box<dyn Machine>>,
    last: Option<LogId>,
    membership: Membership,
    pub(crate) checkpoints: Arc<CheckpointStore>,
    pub(crate) applied: Arc<Applied>,
    /// A finished checkpoint that the engine is about to ask for.
    announced: Option<Snapshot>,
}

impl State {
    /// Wraps a machine whose state already includes every entry that `meta` covers.
    pub(crate) fn new(
        machine: Box<dyn Machine>,
        meta: Meta,
        checkpoints: Arc<CheckpointStore>,
        applied: Arc<Applied>,
    ) -> Self {
        Self {
            machine: Some(machine),
            last: meta.last_log_id,
            membership: meta.last_membership,
            checkpoints,
            applied,
            announced: None,
        }
    }

    /// Moves the machine into a state that has applied nothing. Its content stays until the
    /// leader's arrives, so that readers do not see an empty state in between.
    pub(crate) fn start_over(&mut self) -> Option<Self> {
        self.applied.diverged.send_replace(true);
        Some(Self::new(
            self.machine.take()?,
            Meta::default(),
            Arc::clone(&self.checkpoints),
            Arc::clone(&self.applied),
        ))
    }

    /// Whether the content of the machine belongs to a discarded history.
    fn is_discarded(&self) -> bool {
        self.last.is_none() && *self.applied.diverged.borrow()
    }

    /// The last entry applied.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.last
    }

    /// The membership as of the last entry applied.
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns a builder for a checkpoint of the current state.
    pub(crate) fn freeze(&self) -> Builder {
        self.freeze_as(self.membership.clone())
    }

    /// Like [`Self::freeze`], with another membership.
    pub(crate) fn freeze_as(&self, membership: Membership) -> Builder {
        Builder {
            meta: Meta {
                last_log_id: self.last,
                last_membership: membership,
            },
            state: Mutex::new(
                self.machine
                    .as_ref()
                    .filter(|_| !self.is_discarded())
                    .map(|machine| machine.checkpoint()),
            ),
            checkpoints: Arc::clone(&self.checkpoints),
            finished: None,
        }
    }

    /// Stores a finished checkpoint, which the engine's next request to build one returns.
    pub(crate) fn announce(&mut self, snapshot: Snapshot) {
        self.announced = Some(snapshot);
    }

    /// Applies entries in order and returns one response per entry; entries that are not proposals
    /// get an empty one.
    pub(crate) fn apply_batch(&mut self, entries: &[Entry]) -> io::Result<Vec<Vec<u8>>> {
        let is_discarded = self.is_discarded();
        let machine = self
            .machine
            .as_deref_mut()
            .ok_or_else(|| io::Error::other("the state is being restored"))?;
        if is_discarded {
            // The machine still holds the state of a discarded history. The leader is sending its
            // whole log instead of a checkpoint, and that log must be applied to an empty machine.
            machine.clear()?;
            self.applied.end_divergence();
        }

        let mut proposals = Vec::with_capacity(entries.len());
        let mut bytes = 0;
        for entry in entries {
            bytes += weight(entry) as u64;
            if let EntryPayload::Normal(data) = &entry.payload {
                let id = entry.log_id();
                proposals.push(Committed {
                    log_index: id.index(),
                    term: id.committed_leader_id().term,
                    data: &data.0,
                });
            }
        }

        // A large batch may take many milliseconds, which other tasks must not wait for.
        let apply = || {
            if bytes > LONG_WORK_BYTES {
                long_work(|| machine.apply(&proposals))
            } else {
                machine.apply(&proposals)
            }
        };
        // The engine would wait forever for a response from a task that panicked, so a panic
        // becomes an error, which stops it.
        let mut answers = if proposals.is_empty() {
            Vec::new()
        } else {
            catch_unwind(AssertUnwindSafe(apply))
                .unwrap_or_else(|_| Err(io::Error::other("the machine panicked while applying")))?
        };
        if answers.len() != proposals.len() {
            return Err(io::Error::other(format!(
                "the machine returned results for {} of {} entries",
                answers.len(),
                proposals.len()
            )));
        }

        // The machine saw only the proposals, but the engine expects a response for every entry.
        let mut answers = answers.drain(..);
        let responses = entries
            .iter()
            .map(|entry| match &entry.payload {
                EntryPayload::Normal(_) => answers.next().unwrap_or_default(),
                EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
            })
            .collect();

        // The position advances only after the machine has succeeded.
        for entry in entries {
            if let EntryPayload::Membership(members) = &entry.payload {
                self.membership = Membership::new(Some(entry.log_id()), members.clone());
            }
        }
        if let Some(entry) = entries.last() {
            self.last = Some(entry.log_id());
        }
        self.applied.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(responses)
    }
}

impl RaftStateMachine<Types> for State {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        let mut waiting = Vec::new();
        loop {
            let next = entries.next().await.transpose()?;
            let ended = next.is_none();
            if let Some((entry, responder)) = next {
                batch.push(entry);
                waiting.push(responder);
            }

            if !batch.is_empty() && (ended || batch.len() >= APPLY_MAX) {
                let answers = self.apply_batch(&batch)?;
                // The machine has published the new state, so a proposer can read its own write.
                for (responder, answer) in waiting.drain(..).zip(answers) {
                    if let Some(responder) = responder {
                        responder.send(answer);
                    }
                }
                batch.clear();
                if !ended {
                    // A node that catches up has many batches, and heartbeats share its thread.
                    tokio::task::yield_now().await;
                }
            }
            if ended {
                return Ok(());
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        Builder {
            finished: self.announced.take(),
            ..self.freeze()
        }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &Meta,
        snapshot: Checkpoint,
    ) -> Result<(), io::Error> {
        let mut machine = self
            .machine
            .take()
            .ok_or_else(|| io::Error::other("the state is being restored"))?;
        let checkpoints = Arc::clone(&self.checkpoints);
        let install = move || {
            let result = checkpoints.install(&snapshot, &mut *machine);
            (machine, result)
        };

        // Reading and parsing a large state would block the other tasks of this worker.
        let (machine, result) = unblock(self.checkpoints.folder(), install).await?;
        self.machine = Some(machine);

        let meta = result?;
        self.last = meta.last_log_id;
        self.membership = meta.last_membership;
        self.applied.end_divergence();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self
            .checkpoints
            .newest()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// The state as of one entry, waiting to be written.
pub(crate) struct Builder {
    meta: Meta,
    /// The engine requires a builder that is `Sync`, although it never shares it.
    state: Mutex<Option<CheckpointWriter>>,
    checkpoints: Arc<CheckpointStore>,
    /// A checkpoint that has already been written.
    finished: Option<Snapshot>,
}

impl Builder {
    /// What the checkpoint covers, and the writer of its state.
    pub(crate) fn into_parts(self) -> io::Result<(Meta, CheckpointWriter)> {
        Ok((
            self.meta,
            self.state
                .into_inner()
                .ok_or_else(|| io::Error::other("the state is being restored"))?,
        ))
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        if let Some(finished) = self.finished.take() {
            return Ok(finished);
        }
        let state = self
            .state
            .lock()
            .take()
            .ok_or_else(|| io::Error::other("the state is being restored"))?;
        let meta = self.meta.clone();
        let checkpoints = Arc::clone(&self.checkpoints);
        let write = move || checkpoints.write(meta, state);
        let snapshot = unblock(self.checkpoints.folder(), write).await??;
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}
