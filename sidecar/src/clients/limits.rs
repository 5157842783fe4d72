//! Counts and logs how often clients reach each limit. All workers share the counts.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time between two warnings about one limit.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The limits, in the order of their counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    Connections,
    /// All connections are in use, so a new one has had to wait.
    BusyConnections,
    ClientConnections,
    ClientRequests,
    ClientCancellations,
    HandshakeTime,
    HeadTime,
    HeadSize,
    Http2Frames,
}

impl Limit {
    pub(crate) const ALL: [Limit; 9] = [
        Limit::Connections,
        Limit::BusyConnections,
        Limit::ClientConnections,
        Limit::ClientRequests,
        Limit::ClientCancellations,
        Limit::HandshakeTime,
        Limit::HeadTime,
        Limit::HeadSize,
        Limit::Http2Frames,
    ];

    /// The name in the metrics and in the log.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Limit::Connections => "connections_max",
            Limit::BusyConnections => "busy_connections",
            Limit::ClientConnections => "client_connections_max",
            Limit::ClientRequests => "client_requests_max",
            Limit::ClientCancellations => "client_cancellations",
            Limit::HandshakeTime => "handshake_time",
            Limit::HeadTime => "head_time",
            Limit::HeadSize => "head_size",
            Limit::Http2Frames => "http2_frames",
        }
    }

    fn effect(self) -> &'static str {
        match self {
            Limit::Connections => "the connections that have been idle longest are closed",
            Limit::BusyConnections => "new clients wait; raise connections_max",
            Limit::ClientConnections => {
                "an idle connection of the client is closed, or the new one"
            }
            Limit::ClientRequests | Limit::ClientCancellations => "the client gets status 429",
            Limit::HandshakeTime | Limit::HeadTime | Limit::HeadSize | Limit::Http2Frames => {
                "the connection is closed"
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReachedLimits([Reached; Limit::ALL.len()]);

#[derive(Debug, Default)]
struct Reached {
    times: AtomicU64,
    logged_at: Mutex<Option<Instant>>,
}

impl ReachedLimits {
    pub(crate) fn record(&self, limit: Limit) {
        let reached = &self.0[limit as usize];
        let times = reached.times.fetch_add(1, Relaxed) + 1;

        let mut logged_at = reached.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                limit = limit.name(),
                times,
                effect = limit.effect(),
                "clients have reached a limit"
            );
        }
    }

    pub(crate) fn times(&self, limit: Limit) -> u64 {
        self.0[limit as usize].times.load(Relaxed)
    }

    /// Returns whether a limit was reached in the last one or two minutes.
    pub(crate) fn is_recent(&self, limit: Limit) -> bool {
        let logged_at = self.0[limit as usize].logged_at.lock();
        logged_at.is_some_and(|at| at.elapsed() < 2 * LOG_EVERY)
    }
}
