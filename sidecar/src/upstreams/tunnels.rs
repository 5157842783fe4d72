//! Ends the TCP connections and tunnels of a worker that are idle, or whose instance has left their
//! upstream.
//!
//! The worker checks them once a second, so that the copying needs no timer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use callboard::call::Removal;
use callboard::endpoint::Endpoint;
use parking_lot::Mutex;

use super::upstream::WorkerUpstream;
use crate::clients::connection::{ConnectionState, ShutdownSignal};
use crate::config::Timeouts;

/// Why the sidecar closes a tunnel.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Cut {
    #[error("idle for {0:?}")]
    Idle(Duration),
    #[error("the instance left the upstream {0:?} ago")]
    Removed(Duration),
    #[error("one side does not acknowledge data or keepalive probes")]
    Unreachable,
    #[error("the sidecar is stopping")]
    Stopping,
}

/// An open tunnel.
pub(crate) struct Tunnel {
    local: Arc<WorkerUpstream>,
    /// The id and the address of the instance.
    instance: [Box<str>; 2],
    state: Arc<ConnectionState>,
    is_half_closed: AtomicBool,
    cut: OnceLock<Cut>,
}

impl Tunnel {
    /// Notes that one direction has ended.
    pub(crate) fn half_closed(&self) {
        self.is_half_closed.store(true, Relaxed);
    }

    /// Returns why the tunnel was signalled to close.
    pub(crate) fn cut(&self) -> Cut {
        self.cut.get().copied().unwrap_or(Cut::Stopping)
    }

    pub(crate) fn log(&self, reason: Cut) {
        let [instance, address] = self.instance.each_ref().map(|text| &**text);
        let service = &self.local.upstream.label;
        let reason = reason.to_string();
        tracing::warn!(service, instance, address, reason, "closed a connection");
    }

    /// A tunnel that one side has closed always has a limit, or a forgetful client could hold it
    /// for ever.
    fn idle_max(&self, timeouts: &Timeouts) -> Option<Duration> {
        let set = Some(timeouts.tunnel_idle).filter(|time| !time.is_zero());
        set.or_else(|| self.is_half_closed.load(Relaxed).then_some(timeouts.idle))
    }
}

/// The tunnels of one worker.
#[derive(Default)]
pub(crate) struct Tunnels(Mutex<Vec<Row>>);

struct Row {
    tunnel: Weak<Tunnel>,
    activity: u32,
    idle_since: Instant,
    removal: Removal,
}

impl Tunnels {
    /// Watches a tunnel until it is dropped.
    pub(crate) fn add(
        &self,
        local: &Arc<WorkerUpstream>,
        instance: &Endpoint,
        state: &Arc<ConnectionState>,
    ) -> Arc<Tunnel> {
        let tunnel = Arc::new(Tunnel {
            local: Arc::clone(local),
            instance: [instance.id(), instance.authority()].map(Box::from),
            state: Arc::clone(state),
            is_half_closed: AtomicBool::new(false),
            cut: OnceLock::new(),
        });
        let row = Row {
            tunnel: Arc::downgrade(&tunnel),
            activity: 0,
            idle_since: Instant::now(),
            removal: Removal::of(instance),
        };
        self.0.lock().push(row);
        tunnel
    }

    /// Signals the tunnels that have to close.
    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        let mut upstreams = HashMap::new();
        self.0.lock().retain_mut(|row| {
            let Some(tunnel) = row.tunnel.upgrade() else {
                return false;
            };
            let (timeouts, targets) =
                upstreams
                    .entry(Arc::as_ptr(&tunnel.local))
                    .or_insert_with(|| {
                        let upstream = tunnel.local.current();
                        (upstream.timeouts, upstream.connector.known_targets())
                    });
            if row.activity != tunnel.state.activity() {
                row.activity = tunnel.state.activity();
                row.idle_since = now;
            }
            let cut = match tunnel.idle_max(timeouts) {
                _ if row
                    .removal
                    .is_due(targets.as_deref(), timeouts.removed_grace) =>
                {
                    Cut::Removed(timeouts.removed_grace)
                }
                Some(max) if now - row.idle_since >= max => Cut::Idle(max),
                _ => return true,
            };
            tunnel.cut.get_or_init(|| cut);
            tunnel.state.send(ShutdownSignal::Drop);
            false
        });
    }
}
