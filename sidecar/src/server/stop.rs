//! Ends the workers without losing requests: in a shutdown, or when another process has taken the ports.
//!
//! The order of a shutdown: `/ready` reports it, the local application becomes critical in the registry, and responses
//! ask their clients to close the connection; after the settle time the application ends, if the sidecar has started
//! it; the listeners close; requests in flight finish, up to a time limit; the application is deregistered. Used by
//! `server`.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::poll_immediate;
use sd_notify::NotifyState;
use tokio::sync::watch;

use super::registration::Registration;
use crate::clients::connection::ShutdownSignal;
use crate::ports::handover::Successor;
use crate::workers::threads::RunningWorkers;
use crate::workers::worker::{ShutdownPhase, Worker};

/// How long a worker may take to end after its connections were aborted.
const ABORT_MAX: Duration = Duration::from_secs(5);

/// The workers to end.
pub(crate) struct Stop<'a> {
    pub(crate) phase: &'a watch::Sender<ShutdownPhase>,
    pub(crate) workers: &'a [Arc<Worker>],
    pub(crate) running: RunningWorkers,
    /// How long requests in flight may take to finish.
    pub(crate) drain: Duration,
}

impl Stop<'_> {
    /// Drains in the order that the module documentation describes.
    pub(crate) async fn drain(
        &mut self,
        settle: Duration,
        registration: Registration,
        before_close: impl Future<Output = ()>,
    ) {
        self.phase.send_replace(ShutdownPhase::Draining);
        // `finish` enforces its own time limits; this one only has to be longer.
        let grace = self.drain * 2 + ABORT_MAX * 2;
        let finish = async {
            let mut before_close = pin!(before_close);
            // An application that the sidecar does not end is served for as long as requests arrive.
            if poll_immediate(&mut before_close).await.is_none() {
                self.workers.iter().for_each(|worker| worker.application_ending.store(true, Relaxed));
                if tokio::time::timeout(self.drain, before_close).await.is_err() {
                    tracing::warn!(after = ?self.drain, "drain time exceeded by the application; closing without it");
                }
            }
            self.phase.send_replace(ShutdownPhase::Closing);
            self.finish().await;
        };
        registration.leave(settle, grace, finish).await;
    }

    /// Leaves new connections to another process. The open ones end when their clients close them or have a response,
    /// or by the time limits of a shutdown once `handover` has passed or this process is told to stop.
    pub(crate) async fn leave_to(
        &mut self,
        successor: Successor,
        registration: Registration,
        handover: Duration,
        shutdown: impl Future<Output = ()>,
    ) {
        for worker in self.workers {
            worker.replaced.store(true, Relaxed);
        }
        self.phase.send_replace(ShutdownPhase::Closing);
        let instance = registration.hand_over().await;
        if let Some(pid) = successor.pid()
            && let Err(error) = sd_notify::notify(&[NotifyState::MainPid(pid)])
        {
            tracing::warn!(%error, "could not tell the service manager about the new process");
        }
        tracing::info!(pid = successor.pid(), "replaced by a new process; ending with the last connection");
        if let Err(error) = successor.release(&instance).await {
            tracing::error!(%error, "the new process has ended");
        }
        tokio::select! {
            () = ended(&mut self.running) => return,
            () = shutdown => {}
            () = tokio::time::sleep(handover) => {
                tracing::warn!(after = ?handover, "handover time exceeded; draining the remaining connections");
            }
        }
        for worker in self.workers {
            worker.connections.send(ShutdownSignal::Finish);
        }
        self.finish().await;
    }

    /// Waits for the requests in flight, and aborts those that take too long.
    async fn finish(&mut self) {
        if tokio::time::timeout(self.drain, ended(&mut self.running)).await.is_err() {
            tracing::warn!(after = ?self.drain, "drain time exceeded; aborting requests in flight");
            self.phase.send_replace(ShutdownPhase::Aborting);
            if tokio::time::timeout(ABORT_MAX, ended(&mut self.running)).await.is_err() {
                tracing::error!("a worker thread did not stop; exiting without it");
            }
        }
    }
}

async fn ended(running: &mut RunningWorkers) {
    while running.next().await.is_some() {}
}
