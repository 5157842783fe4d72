//! Ends the TCP connections and tunnels of a worker that are idle, that have outlived their use
//! by the SDK's [`ServerWatch`], or that would hold up a stop with nothing in flight.
//!
//! The worker checks them once a second, so that the copying needs no timer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use callboard::internal::ConnectorExt as _;
use callboard::internal::call::{Ending, ServerWatch};
use callboard::internal::registration::QUIET_AFTER;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::upstream::{Upstream, WorkerUpstream};
use crate::clients::connection::{ConnectionState, ShutdownSignal};
use crate::config::Timeouts;

/// Why the sidecar closes a tunnel.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("idle for {0:?}")]
    Idle(Duration),
    #[error(transparent)]
    Outlived(Ending),
    #[error("one side does not acknowledge data or keepalive probes")]
    Unreachable,
    #[error("the sidecar is stopping")]
    Stopping,
    #[error("it is idle, and the sidecar is stopping")]
    IdleAtStop,
}

/// The ports that a stop has closed.
#[derive(Default)]
pub(crate) struct ClosedPorts {
    pub(crate) inbound: PortClosing,
    pub(crate) outbound: PortClosing,
    /// Whether the application that the sidecar has started has ended.
    pub(crate) has_application_ended: AtomicBool,
}

/// The steps in which a port closes. Each token is cancelled at its step.
#[derive(Default)]
pub(crate) struct PortClosing {
    /// Its callers have had time to leave, so what is quiet is ended.
    pub(crate) closed: CancellationToken,
    /// The time is nearly over, so busy subscriptions and WebSockets are ended too.
    pub(crate) overdue: CancellationToken,
}

impl ClosedPorts {
    /// Returns the state of the port that leads to an upstream.
    pub(crate) fn of(&self, upstream: &Upstream) -> &PortClosing {
        if upstream.is_application() {
            &self.inbound
        } else {
            &self.outbound
        }
    }
}

/// An open tunnel.
pub(crate) struct Tunnel {
    upstream: Arc<WorkerUpstream>,
    instance_id: Box<str>,
    instance_address: Box<str>,
    state: Arc<ConnectionState>,
    has_client_ended: AtomicBool,
    has_instance_ended: AtomicBool,
    close_reason: OnceLock<CloseReason>,
}

impl Tunnel {
    /// Notes that all bytes of the client, and their end, have been passed on.
    pub(crate) fn client_ended(&self) {
        self.has_client_ended.store(true, Relaxed);
    }

    /// The same for the instance.
    pub(crate) fn instance_ended(&self) {
        self.has_instance_ended.store(true, Relaxed);
    }

    /// Returns whether the application has ended, and has left nothing to pass on. Its peer may never
    /// close the other direction, as with a pool or a blocking read of a queue.
    fn is_orphaned(&self, closed: &ClosedPorts) -> bool {
        let own_side = if self.upstream.shared.is_application() {
            &self.has_instance_ended
        } else {
            &self.has_client_ended
        };
        closed.has_application_ended.load(Relaxed) && own_side.load(Relaxed)
    }

    pub(crate) fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Returns why the tunnel was signalled to close.
    pub(crate) fn close_reason(&self) -> CloseReason {
        self.close_reason
            .get()
            .copied()
            .unwrap_or(CloseReason::Stopping)
    }

    /// Logs that the sidecar has closed the tunnel.
    pub(crate) fn log(&self, reason: CloseReason) {
        let instance = &*self.instance_id;
        let address = &*self.instance_address;
        let service = &self.upstream.shared.label;
        // Every deployment ends the pooled connections of all callers.
        let is_routine = matches!(reason, CloseReason::IdleAtStop);
        let reason = reason.to_string();
        if is_routine {
            tracing::debug!(service, instance, address, reason, "closed a connection");
        } else {
            tracing::warn!(service, instance, address, reason, "closed a connection");
        }
    }

    /// Returns how long the tunnel may be idle; none for no limit.
    fn idle_max(&self, timeouts: &Timeouts) -> Option<Duration> {
        if !timeouts.tunnel_idle.is_zero() {
            return Some(timeouts.tunnel_idle);
        }
        // A tunnel that one side has closed always has a limit, or a forgetful client could hold it
        // for ever.
        let is_half_closed =
            self.has_client_ended.load(Relaxed) || self.has_instance_ended.load(Relaxed);
        is_half_closed.then_some(timeouts.idle)
    }
}

/// The tunnels of one worker.
#[derive(Default)]
pub(crate) struct Tunnels(Mutex<Vec<TrackedTunnel>>);

struct TrackedTunnel {
    tunnel: Weak<Tunnel>,
    activity: u32,
    idle_since: Instant,
    server: ServerWatch,
}

impl Tunnels {
    /// Watches a tunnel until it is dropped.
    pub(crate) fn add(
        &self,
        upstream: &Arc<WorkerUpstream>,
        server: ServerWatch,
        state: &Arc<ConnectionState>,
    ) -> Arc<Tunnel> {
        let instance = server.endpoint();
        let tunnel = Arc::new(Tunnel {
            upstream: Arc::clone(upstream),
            instance_id: instance.id().into(),
            instance_address: instance.authority().into(),
            state: Arc::clone(state),
            has_client_ended: AtomicBool::new(false),
            has_instance_ended: AtomicBool::new(false),
            close_reason: OnceLock::new(),
        });

        let tracked = TrackedTunnel {
            tunnel: Arc::downgrade(&tunnel),
            activity: 0,
            idle_since: Instant::now(),
            server,
        };
        self.0.lock().push(tracked);
        tunnel
    }

    /// Closes the tunnels that have been idle for too long, that have outlived their use, or that
    /// are quiet at a port that is `closed`.
    /// Stops tracking those, and the tunnels that have ended by themselves. The worker calls this
    /// once a second, so that tunnels need no timers.
    pub(crate) fn sweep(&self, closed: &ClosedPorts) {
        let now = Instant::now();
        // Many tunnels share an upstream, so cache its timeouts and its instances for this sweep.
        let mut upstreams = HashMap::new();

        self.0.lock().retain_mut(|tracked| {
            let Some(tunnel) = tracked.tunnel.upgrade() else {
                return false;
            };
            let entry = upstreams.entry(Arc::as_ptr(&tunnel.upstream));
            let (timeouts, targets) = entry.or_insert_with(|| {
                // A reload may have given the port another upstream since the tunnel was opened.
                let current = tunnel.upstream.current();
                (current.timeouts, current.connector.known_targets())
            });

            // `activity` is a counter that changes whenever the tunnel copies bytes.
            if tracked.activity != tunnel.state.activity() {
                tracked.activity = tunnel.state.activity();
                tracked.idle_since = now;
            }
            if tunnel.state.tunnel.take_heard() {
                tracked.server.heard();
            }

            let is_quiet =
                now - tracked.idle_since >= QUIET_AFTER && tunnel.state.tunnel.is_at_rest();
            let grace = Some(timeouts.removed_grace);
            let reason = if let Some(ending) = tracked.server.look(targets.as_deref(), grace) {
                CloseReason::Outlived(ending)
            } else if let Some(idle_max) = tunnel.idle_max(timeouts)
                && now - tracked.idle_since >= idle_max
            {
                CloseReason::Idle(idle_max)
            } else if (is_quiet || tunnel.is_orphaned(closed))
                && closed.of(&tunnel.upstream.shared).closed.is_cancelled()
            {
                CloseReason::IdleAtStop
            } else {
                return true;
            };
            // The tunnel's own task closes it on this signal, and logs the reason.
            tunnel.close_reason.get_or_init(|| reason);
            tunnel.state.send(ShutdownSignal::Drop);
            false
        });
    }
}
