//! The background task beside the engine: publishes the status, takes checkpoints when due, purges
//! the log.
//!
//! `checkpoint` and `log` do the work on their own threads, while entries are still being applied.
//! A checkpoint that cannot be written is reported and retried later; no data is lost, because the
//! log still holds every entry. The task ends when the engine stops, after publishing the reason.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::anyhow;
use openraft::async_runtime::WatchReceiver;
use openraft::{LogIdOptionExt, RaftSnapshotBuilder};
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, error};

use crate::abstention::Abstention;
use crate::checkpoint::CheckpointStore;
use crate::engine_slot::EngineSlot;
use crate::error::Error;
use crate::options::Options;
use crate::published_status::PublishedStatus;
use crate::quorum::{QuorumContact, Silence, leads_others};
use crate::state::Applied;
use crate::status::{Role, Status};
use crate::timers::{self, QuietUntil};

/// Takes checkpoints, one at a time.
#[derive(Clone)]
pub(crate) struct Checkpointer {
    engine: Arc<EngineSlot>,
    /// Locked while a checkpoint is taken.
    taking: Arc<Mutex<()>>,
}

impl Checkpointer {
    pub(crate) fn new(engine: Arc<EngineSlot>) -> Self {
        Self {
            engine,
            taking: Arc::default(),
        }
    }

    /// Writes a checkpoint of the current state and informs the engine, which may then purge the
    /// log.
    pub(crate) async fn take(&self) -> Result<(), Error> {
        let _taking = self.taking.lock().await;
        let engine = self.engine.get();
        let stopped = |fatal: openraft::errors::Fatal<_>| Error::Fatal {
            reason: fatal.to_string(),
        };

        let builder = engine.with_state_machine(|state| {
            let builder = state.freeze();
            Box::pin(async move { builder })
        });
        let mut builder = builder.await.map_err(stopped)?;
        let snapshot = builder
            .build_snapshot()
            .await
            .map_err(Error::WriteCheckpoint)?;

        // The engine stops permanently when its own attempt to build a checkpoint fails, so it is
        // given a finished one.
        let announce = engine.with_state_machine(move |state| {
            state.announce(snapshot);
            Box::pin(async {})
        });
        announce.await.map_err(stopped)?;
        engine.trigger().snapshot().await.map_err(stopped)
    }
}

/// The state of the maintenance task.
pub(crate) struct Maintenance {
    pub(crate) engine: Arc<EngineSlot>,
    pub(crate) abstention: Arc<Abstention>,
    pub(crate) quiet: QuietUntil,
    pub(crate) silence: Silence,
    pub(crate) checkpointer: Checkpointer,
    pub(crate) options: Arc<Options>,
    pub(crate) checkpoints: Arc<CheckpointStore>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) published: PublishedStatus,
    /// Resolves when the last handle is dropped.
    pub(crate) gone: oneshot::Receiver<()>,
}

/// The progress of checkpoints and purges.
#[derive(Default)]
struct Progress {
    /// The checkpoint being taken.
    running: Option<JoinHandle<Result<(), Error>>>,
    /// The applied log bytes when the last checkpoint began. Entries replayed at a restart count,
    /// because a checkpoint would save their replay.
    marked_bytes: u64,
    /// After a failure, the next attempt waits until this many entries have been applied, or is
    /// due by bytes.
    not_before: u64,
    /// Why the last checkpoint failed, if it did.
    failure: Option<String>,
    /// The index up to which a purge was requested.
    purged_upto: u64,
}

impl Progress {
    /// Waits for the running checkpoint, and returns why it failed, if it did. Waits forever while
    /// none runs. May be cancelled.
    async fn checkpoint_ended(&mut self) -> Option<String> {
        let Some(running) = self.running.as_mut() else {
            return std::future::pending().await;
        };
        let taken = running.await;
        self.running = None;

        match taken {
            Ok(Ok(())) => None,
            Ok(Err(failure)) => Some(format!("{:#}", anyhow!(failure))),
            Err(panicked) => Some(panicked.to_string()),
        }
    }
}

impl Maintenance {
    /// Runs a member's background work: its timers, its status, its checkpoints, and the
    /// replacement of the engine after a fork. Returns when the engine stops or every handle has
    /// been dropped.
    pub(crate) async fn run(mut self) {
        let mut discarding = self.engine.discarding.subscribe();
        // One turn for each engine: a discarded history ends one engine and starts the next.
        loop {
            let abstention = Arc::clone(&self.abstention);
            let applied = Arc::clone(&self.applied);
            // A node with a damaged log or a wrong state would pass that on as a leader.
            let may_lead = move || !abstention.is_repairing() && !*applied.diverged.borrow();
            let timers = timers::run(
                self.engine.get(),
                Arc::clone(&self.options),
                self.quiet.clone(),
                may_lead,
            );
            let mut timers = tokio::spawn(timers);

            let must_discard = tokio::select! {
                () = self.follow_engine() => false,
                // Without timers the node would neither send heartbeats nor call an election. The
                // end of this task closes the status channel, which its owner notices.
                Err(panicked) = &mut timers => {
                    error!(reason = %panicked, "the timers of consensus failed");
                    false
                }
                _ = discarding.wait_for(|discarding| *discarding) => true,
            };
            // The timer task's handle would keep the engine running.
            timers.abort();
            if !must_discard {
                return;
            }

            // A checkpoint of the old history must not be completed after the others were deleted.
            let _no_checkpoint = self.checkpointer.taking.lock().await;
            if let Err(error) = self.engine.discard_history().await {
                let last = self.published.status.borrow().clone();
                let fatal = Some(format!("{:#}", anyhow!(error)));
                let status = Status {
                    role: Role::Stopped,
                    ready: false,
                    fatal,
                    ..last
                };
                self.report(&status);
                self.published.publish(status);
                return;
            }
        }
    }

    /// Publishes the status and does due work after each change of the engine's metrics. Returns
    /// when the engine has stopped or every handle has been dropped.
    async fn follow_engine(&mut self) {
        let mut metrics = self.engine.get().metrics();
        let mut progress = Progress::default();
        // A leader's quorum counts as lost only when its lease, the longest election timeout, has
        // been over for one more lease. Shorter delays are usual on a busy machine, and the engine
        // already refuses writes and reads during them.
        let lease = self.options.election_max;
        let mut quorum = QuorumContact::new(lease, lease, Instant::now());

        loop {
            let (mut status, leads) = {
                let metrics = metrics.borrow_and_update();
                (Status::read(&metrics), leads_others(&metrics))
            };
            // The engine still reports a leader that has lost its quorum; the status must not.
            let now = Instant::now();
            let is_lost = quorum.is_lost(leads, now) && status.role == Role::Leader;
            if is_lost {
                status = status.without_quorum();
            }
            self.silence.set_lost(is_lost, now);
            status.checkpoint_failure.clone_from(&progress.failure);

            self.report(&status);
            let stopped = status.role == Role::Stopped;
            let applied = status.applied;
            self.published.publish(status);
            if stopped {
                return;
            }

            let first_uncovered = metrics.borrow_watched().snapshot.next_index();
            self.start_due_work(&mut progress, applied, first_uncovered)
                .await;

            let quorum_overdue = async {
                match quorum.next() {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() {
                    self.published.stop();
                    return;
                },
                _ = &mut self.gone => return,
                () = quorum_overdue => {}
                failure = progress.checkpoint_ended() => {
                    if let Some(reason) = &failure {
                        error!(
                            reason,
                            "checkpoint failed; the log keeps growing until a later attempt \
                             succeeds"
                        );
                        progress.not_before = applied.saturating_add(self.options.checkpoint_every);
                    }
                    progress.failure = failure;
                }
            }
        }
    }

    /// Purges the log and starts a checkpoint, if either is due. `first_uncovered` is the first
    /// entry after the engine's newest checkpoint.
    async fn start_due_work(&self, progress: &mut Progress, applied: u64, first_uncovered: u64) {
        // The log is purged only up to the older of two checkpoints, because the newest may turn
        // out to be damaged.
        if let Some(upto) = self.checkpoints.purge_upto()
            && upto > progress.purged_upto
            && self.engine.get().trigger().purge_log(upto).await.is_ok()
        {
            debug!(upto, "purging log");
            progress.purged_upto = upto;
        }

        let entries = (applied + 1).saturating_sub(first_uncovered);
        let applied_bytes = self.applied.bytes.load(Ordering::Relaxed);
        let new_bytes = applied_bytes.saturating_sub(progress.marked_bytes);
        let checkpoint_bytes = self.checkpoints.newest_len();
        // A state that is known to be wrong is not stored.
        let due = self
            .options
            .checkpoint_due(entries, new_bytes, checkpoint_bytes)
            && !*self.applied.diverged.borrow();
        // After a failure the next attempt waits for more entries, unless the log grows too long.
        let may_try = applied >= progress.not_before
            || new_bytes >= self.options.log_bytes_max(checkpoint_bytes);

        if due && may_try && progress.running.is_none() {
            debug!(applied, entries, bytes = new_bytes, "taking a checkpoint");
            progress.marked_bytes = applied_bytes;
            // Until the engine has recorded this checkpoint, `first_uncovered` lags behind and
            // would trigger another.
            progress.not_before = applied.saturating_add(1);
            let checkpointer = self.checkpointer.clone();
            progress.running = Some(tokio::spawn(async move { checkpointer.take().await }));
        }
    }

    /// Logs changes that matter to operators.
    fn report(&self, new: &Status) {
        let old = self.published.status.borrow();
        if (old.role, &old.leader, old.term) != (new.role, &new.leader, new.term) {
            debug!(
                role = ?new.role,
                term = new.term,
                leader = new.leader.as_ref().map(|peer| peer.id),
                "consensus role or leader changed"
            );
        }
        if let (Some(reason), None) = (&new.fatal, &old.fatal) {
            error!(reason, "consensus stopped; restart this node");
        }
    }
}
