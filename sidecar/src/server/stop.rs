//! Ends the workers without losing requests: in a shutdown, or when another process has taken the
//! ports.
//!
//! The order of a shutdown: `/ready` reports it, the local application becomes critical in the
//! registry, and responses ask their clients to close the connection; after the settle time the
//! inbound port closes and its requests finish; the application ends, if the sidecar has started
//! it; the other ports close and their requests finish; the application is deregistered. At a
//! closed port, idle tunnels and quiet streams are ended instead of waited for. The last instance of
//! a service keeps its inbound port open for as long as it has to wait anyway. Used by `running`.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use callboard::internal::registration::{IN_TRANSIT, time_to_end_streams};
use futures_util::StreamExt;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::clients::connection::ShutdownSignal;
use crate::listeners::threads::RunningWorkers;
use crate::ports::handover::Successor;
use crate::registration::Registration;
use crate::upstreams::directory::Directory;
use crate::upstreams::tunnels::PortClosing;
use crate::worker::{ShutdownPhase, Worker};

/// How long a worker may take to end after its connections were aborted.
const ABORT_MAX: Duration = Duration::from_secs(5);
/// How often the requests in flight at the application are counted.
const POLL: Duration = Duration::from_millis(20);
/// One part in this many of the drain time is reserved for the shutdown of the application.
const APPLICATION_SHARE_DIVISOR: u32 = 6;

/// The workers to end.
pub(crate) struct Stop<'a> {
    pub(crate) phase: &'a watch::Sender<ShutdownPhase>,
    pub(crate) workers: &'a [Arc<Worker>],
    pub(crate) running: RunningWorkers,
    pub(crate) directory: &'a Directory,
    /// Closes the inbound port, if there is one.
    pub(crate) inbound: Option<CancellationToken>,
    /// How long requests in flight may take to finish.
    pub(crate) drain: Duration,
    /// Whether a hook has begun the drain. The application may then take the whole grace period of
    /// its pod, which the sidecar does not know.
    pub(crate) kubelet_has_deadline: bool,
}

impl Stop<'_> {
    /// Drains in the order that the module documentation describes.
    pub(crate) async fn drain(
        &mut self,
        settle: Duration,
        registration: Registration,
        end_application: Option<impl Future<Output = ()>>,
    ) {
        self.phase.send_replace(ShutdownPhase::Draining);

        // `close_ports` enforces its own time limits; this one only has to be longer.
        let grace = if self.kubelet_has_deadline {
            Duration::MAX
        } else {
            self.drain + ABORT_MAX * 2
        };
        let closing = self.close_ports(registration.is_last(), end_application);
        registration.leave(settle, grace, closing).await;
    }

    /// Shuts down in the order that loses no request: drains the inbound port, stops the
    /// application, and then drains the outbound ports. The three steps share one timeout,
    /// `self.drain`, unless the kubelet has the deadline for the application.
    ///
    /// `end_application` resolves when the application has ended. It is `None` if the sidecar does
    /// not wait for the application.
    async fn close_ports(
        &mut self,
        is_last: impl Future<Output = bool>,
        end_application: Option<impl Future<Output = ()>>,
    ) {
        let mut deadline = Instant::now() + self.drain;

        // Reserve a part of the time for the application's own shutdown. Otherwise an endless
        // inbound stream would use all of it.
        let inbound_deadline = match end_application {
            Some(_) => deadline - self.drain / APPLICATION_SHARE_DIVISOR,
            None => deadline,
        };
        let ports = self
            .workers
            .iter()
            .map(|worker| &worker.closed.inbound)
            .collect();
        let finishing = self.finish_inbound(is_last, inbound_deadline);
        if !finish_by(inbound_deadline, ports, finishing).await {
            let in_flight = self.directory.inbound_in_flight();
            tracing::warn!(
                in_flight,
                "inbound requests did not finish in time; continuing the shutdown"
            );
            self.refuse_inbound();
        }

        // The outbound ports are still open here, because the application may call its upstreams
        // while it shuts down.
        if let Some(end_application) = end_application {
            if self.kubelet_has_deadline {
                end_application.await;
                deadline = Instant::now() + self.drain;
            } else if timeout_at(deadline, end_application).await.is_err() {
                tracing::warn!(
                    after = ?self.drain,
                    "drain time exceeded by the application; killing it if it is a child process"
                );
            }
            self.note_application_ended();
        }

        self.phase.send_replace(ShutdownPhase::Closing);
        // The workers now close their listeners. Requests that outlast the deadline are aborted.
        self.wait_for_workers(deadline).await;
    }

    /// From here on, no connection is waited for that the application has closed.
    pub(crate) fn note_application_ended(&self) {
        for worker in self.workers {
            worker.closed.has_application_ended.store(true, Relaxed);
        }
    }

    /// Closes the inbound port, and waits for its requests. Open connections are served until none
    /// has a request.
    async fn finish_inbound(&mut self, is_last: impl Future<Output = bool>, deadline: Instant) {
        let Some(port) = &self.inbound else { return };
        let is_last = is_last.await;
        for worker in self.workers {
            worker.closed.inbound.closed.cancel();
        }

        // All workers share one gate.
        if is_last && let Some(worker) = self.workers.first() {
            let directory = self.directory;
            let in_flight = || directory.inbound_in_flight() as usize;
            let time = deadline - Instant::now();
            worker.gate.serve_on(time, &in_flight).await;
        }

        port.cancel();
        for worker in self.workers {
            worker.connections.finish_http2();
        }
        if is_last {
            // A connection counts only after its handshake.
            tokio::time::sleep(IN_TRANSIT).await;
        }

        self.inbound_idle().await;
        self.refuse_inbound();
        // Another thread may have admitted a request meanwhile.
        self.inbound_idle().await;
    }

    async fn inbound_idle(&mut self) {
        tokio::time::sleep(POLL).await;
        while self.directory.inbound_in_flight() > 0 {
            tokio::time::sleep(POLL).await;
        }
    }

    fn refuse_inbound(&self) {
        for worker in self.workers {
            worker.application_ending.store(true, Relaxed);
        }
    }

    /// The old process's part of a hot restart: stops accepting, passes the registration to
    /// `successor`, the new process, and keeps serving the open connections.
    ///
    /// Each of them ends when its client closes it, or after its next response. When `handover` has
    /// passed or `shutdown` resolves, the remaining ones are drained as in a normal shutdown.
    pub(crate) async fn hand_over(
        &mut self,
        mut successor: Successor,
        registration: Registration,
        handover: Duration,
        shutdown: impl Future<Output = ()>,
    ) {
        for worker in self.workers {
            worker.replaced.store(true, Relaxed);
        }
        self.phase.send_replace(ShutdownPhase::Closing);

        // Give up the registration without deregistering. `release` below sends the instance's ID
        // to the successor, which only then registers it.
        let instance_id = registration.hand_over().await;
        if let Err(error) = successor.pass_to_systemd().await {
            tracing::warn!(%error, "could not tell the service manager about the new process");
        }
        tracing::info!(
            pid = successor.pid(),
            "replaced by a new process; ending with the last connection"
        );
        if let Err(error) = successor.release(&instance_id).await {
            tracing::error!(%error, "the new process has ended");
        }

        tokio::select! {
            () = all_workers_ended(&mut self.running) => return,
            () = shutdown => {}
            () = tokio::time::sleep(handover) => {
                tracing::warn!(
                    after = ?handover,
                    "handover time exceeded; draining the remaining connections"
                );
            }
        }

        for worker in self.workers {
            worker.connections.send(ShutdownSignal::Finish);
        }
        self.wait_for_workers(Instant::now() + self.drain).await;
    }

    /// Waits for the requests in flight, and aborts those that take too long.
    async fn wait_for_workers(&mut self, deadline: Instant) {
        let closing = self.workers.iter().map(|worker| &worker.closed);
        let ports: Vec<_> = closing
            .flat_map(|ports| [&ports.inbound, &ports.outbound])
            .collect();
        for port in &ports {
            port.closed.cancel();
        }

        if finish_by(deadline, ports, all_workers_ended(&mut self.running)).await {
            return;
        }

        tracing::warn!(after = ?self.drain, "drain time exceeded; aborting requests in flight");
        self.phase.send_replace(ShutdownPhase::Aborting);
        let aborted = tokio::time::timeout(ABORT_MAX, all_workers_ended(&mut self.running)).await;
        if aborted.is_err() {
            tracing::error!("a worker thread did not stop; exiting without it");
        }
    }
}

/// Returns whether `finishing` resolves by the deadline. Shortly before it, ends the busy streams of
/// `ports` in their own protocols, because their clients would take an abort for a fault.
async fn finish_by(
    deadline: Instant,
    ports: Vec<&PortClosing>,
    finishing: impl Future<Output = ()>,
) -> bool {
    let mut finishing = pin!(finishing);
    let overdue_at = deadline - time_to_end_streams(deadline - Instant::now());
    if timeout_at(overdue_at, &mut finishing).await.is_ok() {
        return true;
    }

    for port in ports {
        port.overdue.cancel();
    }
    timeout_at(deadline, finishing).await.is_ok()
}

/// Resolves when every worker thread has ended.
async fn all_workers_ended(running: &mut RunningWorkers) {
    while running.next().await.is_some() {}
}
