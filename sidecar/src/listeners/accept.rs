//! Runs the listeners of one worker, and gives each client connection a task.
//!
//! A drain has two steps: first every response asks its client to close the connection while the
//! listeners stay open; then the listeners close and the remaining requests finish. Run by
//! `threads`.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::connection::{self, Accepted};
use crate::clients::connection::{SWEEP, ShutdownSignal};
use crate::ports::socket::{BoundSocket, Listener, Socket};
use crate::routing::listener_target::ListenerTarget;
use crate::worker::{ShutdownPhase, Worker};

/// Sweeps between two searches for connections to removed instances.
const STALE_SWEEPS: u64 = 15;
/// Pause after a failed accept, for example without free file descriptors, so that the worker does
/// not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listener that a worker has to serve.
pub(crate) struct OpenListener {
    /// The bound address.
    pub(crate) bound: BoundSocket,
    /// Where its requests go.
    pub(crate) target: Arc<ListenerTarget>,
    /// Cancelled when the listener has to be closed before the others.
    pub(crate) closed: CancellationToken,
    /// Whether connections begin with a header of the PROXY protocol.
    pub(crate) expects_proxy_header: bool,
}

/// The way of a port's sockets to the workers, of which each has a target.
pub(crate) struct Dispatch {
    workers: Vec<(mpsc::UnboundedSender<OpenListener>, Arc<ListenerTarget>)>,
    expects_proxy_header: bool,
}

impl Dispatch {
    pub(crate) fn new(
        targets: impl Iterator<Item = ListenerTarget>,
        expects_proxy_header: bool,
        workers: &[mpsc::UnboundedSender<OpenListener>],
    ) -> Dispatch {
        Dispatch {
            workers: workers.iter().cloned().zip(targets.map(Arc::new)).collect(),
            expects_proxy_header,
        }
    }

    /// Returns the number of workers.
    pub(crate) fn workers(&self) -> usize {
        self.workers.len()
    }

    /// Has the workers accept on the sockets until `closed` is cancelled. There may be more sockets
    /// than workers.
    pub(crate) fn send(&self, bound: Vec<BoundSocket>, closed: &CancellationToken) {
        for (bound, (worker, target)) in bound.into_iter().zip(self.workers.iter().cycle()) {
            // A worker that has ended is noticed by the server.
            let _ = worker.send(OpenListener {
                bound,
                target: Arc::clone(target),
                closed: closed.clone(),
                expects_proxy_header: self.expects_proxy_header,
            });
        }
    }
}

/// An open listener.
struct Port {
    listener: Listener,
    is_held_by_systemd: bool,
    target: Arc<ListenerTarget>,
    expects_proxy_header: bool,
}

/// The targets of the open listeners, each with the token that is cancelled when it closes.
type SharedTargets = Arc<Mutex<Vec<(Weak<ListenerTarget>, CancellationToken)>>>;

/// The main loop of a worker thread. Call it on the worker's own runtime. It follows `phase`:
///
/// 1. Before `Serving`, it accepts nothing. In a hot restart, the old process serves meanwhile.
/// 2. Until `Closing`, it accepts connections on each listener that it receives from `listeners`.
/// 3. Then it drains the open connections, and returns when the last one has ended.
///
/// If the sender of `phase` is dropped, every phase counts as reached.
///
/// # Errors
/// When a listener cannot be registered with the runtime, or a task that all connections need panics.
pub(super) async fn run(
    worker: Arc<Worker>,
    mut listeners: mpsc::UnboundedReceiver<OpenListener>,
    mut phase: watch::Receiver<ShutdownPhase>,
) -> io::Result<()> {
    let mut accepting = JoinSet::new();
    let targets = SharedTargets::default();
    // This task enforces the timeouts of connections. For the listeners in `targets`, it also
    // closes pooled connections to removed instances.
    let mut sweeping = tokio::spawn(sweep(Arc::clone(&worker), Arc::clone(&targets)));

    let mut closing = phase.clone();
    let mut closing = pin!(closing.wait_for(|phase| *phase >= ShutdownPhase::Closing));
    let _ = phase
        .wait_for(|phase| *phase >= ShutdownPhase::Serving)
        .await;

    // A reload can add a listener at any time.
    loop {
        let open = tokio::select! {
            biased;
            _ = &mut closing => break,
            Some(listener) = listeners.recv() => listener,
            Err(panic) = &mut sweeping => return Err(panic.into()),
            Some(ended) = accepting.join_next() => {
                ended?;
                continue;
            }
        };
        let port = Port {
            is_held_by_systemd: open.bound.is_shared,
            listener: Listener::open(open.bound)?,
            target: open.target,
            expects_proxy_header: open.expects_proxy_header,
        };
        let target = Arc::downgrade(&port.target);
        targets.lock().push((target, open.closed.clone()));
        accepting.spawn(accept(
            Arc::clone(&worker),
            port,
            open.closed,
            phase.clone(),
        ));
    }
    accepting.join_all().await;

    drain_connections(&worker, &mut phase).await;
    sweeping.abort();
    Ok(())
}

/// Asks the worker's connections to finish, and waits until they have ended. Closes those that are
/// still open when `phase` reaches `Aborting`.
async fn drain_connections(worker: &Worker, phase: &mut watch::Receiver<ShutdownPhase>) {
    // After a hot restart there is no hurry, so an HTTP/1 connection stays open until its next
    // response: its client may be sending a request right now.
    if worker.replaced.load(Relaxed) {
        worker.connections.finish_when_used();
    } else {
        worker.connections.send(ShutdownSignal::Finish);
    }

    worker.tasks.close();
    tokio::select! {
        () = worker.tasks.wait() => {}
        _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Aborting) => {
            worker.connections.send(ShutdownSignal::Drop);
            worker.tasks.wait().await;
        }
    }
}

/// Advances the worker's coarse clock, and enforces the time limits of its connections. Runs until
/// it is aborted.
async fn sweep(worker: Arc<Worker>, targets: SharedTargets) {
    let mut interval = tokio::time::interval(SWEEP);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        interval.tick().await;
        let tick = worker.ticks.fetch_add(1, Relaxed) + 1;
        worker.connections.sweep(&worker.capacity.reached);
        worker.tunnels.sweep(&worker.closed);
        // mimalloc returns freed memory only in the course of later work, so a worker that becomes
        // quiet would keep the buffers that its connections have given back.
        #[cfg(feature = "mimalloc")]
        mimalloc::collect(false);
        if tick.is_multiple_of(STALE_SWEEPS) {
            close_stale_connections(&targets);
        }
    }
}

/// Closes connections to removed instances, and forgets the targets of closed listeners.
fn close_stale_connections(targets: &SharedTargets) {
    targets.lock().retain(|(target, closed)| {
        let Some(target) = target.upgrade() else {
            return false;
        };
        if closed.is_cancelled() {
            return false;
        }
        target.close_stale_connections();
        true
    });
}

/// Accepts the connections of one listener, and starts a task for each. Stops when `closed` is
/// cancelled, which closes this listener alone, or when the shutdown reaches `Closing`.
async fn accept(
    worker: Arc<Worker>,
    port: Port,
    closed: CancellationToken,
    mut phase: watch::Receiver<ShutdownPhase>,
) {
    let mut closing = pin!(async move {
        tokio::select! {
            _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Closing) => {}
            () = closed.cancelled() => {}
        }
    });

    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut closing => break,
            accepted = port.listener.accept() => accepted,
        };
        match accepted {
            Ok((socket, address)) => {
                // While this connection waits for room, further ones stay in the kernel's backlog.
                let permit = tokio::select! {
                    biased;
                    permit = worker.capacity.admit() => permit,
                    () = &mut closing => break,
                };
                spawn_connection(&worker, socket, address, &port, permit);
            }
            Err(error) => {
                worker.counters.accept_errors.fetch_add(1, Relaxed);
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "could not accept a client connection; retrying"
                );
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }

    if port.is_held_by_systemd || worker.replaced.load(Relaxed) {
        // systemd or the process that replaces this one also holds the socket. Its backlog
        // therefore survives, and the next process accepts those connections.
        return;
    }

    // The kernel has already completed the handshake of the queued connections. They would be reset
    // when the listener closes, so they are still served.
    while let Some(Ok((socket, address))) = port.listener.accept().now_or_never() {
        let Some(permit) = worker.capacity.try_admit() else {
            break;
        };
        spawn_connection(&worker, socket, address, &port, permit);
    }
}

/// Counts a new connection, and serves it on a task that holds its permit.
fn spawn_connection(
    worker: &Arc<Worker>,
    socket: Socket,
    address: IpAddr,
    port: &Port,
    permit: OwnedSemaphorePermit,
) {
    worker.counters.accepted.fetch_add(1, Relaxed);
    worker.counters.open.fetch_add(1, Relaxed);

    let tasks = &worker.tasks;
    let worker = Arc::clone(worker);
    let target = Arc::clone(&port.target);
    let expects_proxy_header = port.expects_proxy_header;
    tasks.spawn(async move {
        let guard = ConnectionGuard {
            worker: Arc::clone(&worker),
        };
        let accepted = Accepted {
            socket,
            address,
            permit,
        };
        let served = connection::serve(worker, accepted, target, expects_proxy_header).await;
        if let Err(error) = served {
            tracing::debug!(
                error = &error as &dyn std::error::Error,
                client = %address,
                "client connection failed"
            );
        }
        drop(guard);
    });
}

/// Counts a connection as open until it is dropped.
struct ConnectionGuard {
    worker: Arc<Worker>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.worker.counters.open.fetch_sub(1, Relaxed);
    }
}
