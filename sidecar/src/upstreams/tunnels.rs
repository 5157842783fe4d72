//! Ends the TCP connections and tunnels of a worker that are idle, whose instance has left their
//! upstream or is dead, or that would hold up a stop with nothing in flight.
//!
//! The worker checks them once a second, so that the copying needs no timer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use callboard::balance::Endpoint;
use callboard::internal::ConnectorExt as _;
use callboard::internal::call::{Removal, ServerWatch};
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
    #[error("the instance left the upstream or went into maintenance {0:?} ago")]
    Removed(Duration),
    #[error("it is silent, and the registry gets no sign of life from the instance")]
    Dead,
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
}

/// The steps in which a port closes. Each token is cancelled at its step.
#[derive(Default)]
pub(crate) struct PortClosing {
    /// It accepts nothing more, and what is quiet is ended.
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
    is_half_closed: AtomicBool,
    close_reason: OnceLock<CloseReason>,
}

impl Tunnel {
    /// Notes that one direction has ended.
    pub(crate) fn half_closed(&self) {
        self.is_half_closed.store(true, Relaxed);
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
        self.is_half_closed.load(Relaxed).then_some(timeouts.idle)
    }
}

/// The tunnels of one worker.
#[derive(Default)]
pub(crate) struct Tunnels(Mutex<Vec<TrackedTunnel>>);

struct TrackedTunnel {
    tunnel: Weak<Tunnel>,
    activity: u32,
    idle_since: Instant,
    removal: Removal,
    /// Only for an upgraded request. A failing check ends no plain connection.
    server: Option<ServerWatch>,
}

impl Tunnels {
    /// Watches a tunnel until it is dropped.
    pub(crate) fn add(
        &self,
        upstream: &Arc<WorkerUpstream>,
        instance: &Endpoint,
        server: Option<ServerWatch>,
        state: &Arc<ConnectionState>,
    ) -> Arc<Tunnel> {
        let tunnel = Arc::new(Tunnel {
            upstream: Arc::clone(upstream),
            instance_id: instance.id().into(),
            instance_address: instance.authority().into(),
            state: Arc::clone(state),
            is_half_closed: AtomicBool::new(false),
            close_reason: OnceLock::new(),
        });

        let tracked = TrackedTunnel {
            tunnel: Arc::downgrade(&tunnel),
            activity: 0,
            idle_since: Instant::now(),
            removal: Removal::of(instance),
            server,
        };
        self.0.lock().push(tracked);
        tunnel
    }

    /// Closes the tunnels that have been idle for too long, whose instance has been out of their
    /// upstream or in maintenance for `removed_grace`, or that are quiet at a port that is `closed`.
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
                if let Some(server) = &mut tracked.server {
                    server.moved();
                }
            }

            let reason = if tracked
                .removal
                .is_due(targets.as_deref(), timeouts.removed_grace)
            {
                CloseReason::Removed(timeouts.removed_grace)
            } else if tracked.server.as_mut().is_some_and(ServerWatch::is_dead) {
                CloseReason::Dead
            } else if let Some(idle_max) = tunnel.idle_max(timeouts)
                && now - tracked.idle_since >= idle_max
            {
                CloseReason::Idle(idle_max)
            } else if now - tracked.idle_since >= QUIET_AFTER
                && tunnel.state.tunnel.is_at_rest()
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
