//! The state that connections and handles of the registry share.

use std::collections::VecDeque;

use http::Method;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::fault::{ActiveFaults, Faults, Lookup};
use super::state::State;

/// Maximum number of lines in the log.
const LOG_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Inner {
    pub(super) state: State,
    pub(super) faults: Faults,
    pub(super) log: VecDeque<String>,
    pub(super) traffic: Traffic,
    pub(super) http2: Option<u32>,
    // Closes every open connection.
    pub(super) closed: CancellationToken,
}

/// Counts of received connections and requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Accepted connections.
    pub connections: usize,
    /// Requests over HTTP/2.
    pub over_http2: usize,
}

#[derive(Default)]
pub(super) struct Shared {
    pub(super) inner: Mutex<Inner>,
    pub(super) changed: watch::Sender<()>,
    // Signals a new connection or request.
    pub(super) traffic_changed: watch::Sender<()>,
}

/// Whether an access to the state may change it, and so has to wake blocking queries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

impl Shared {
    /// Runs `action` on the state, after the TTLs that have run out have taken effect.
    pub(super) fn with<T>(&self, access: Access, action: impl FnOnce(&mut State) -> T) -> T {
        let now = tokio::time::Instant::now();
        let mut inner = self.inner.lock();
        let sessions_expired = inner.state.expire_sessions(now);
        let checks_expired = inner.state.expire_beats(now);

        let result = action(&mut inner.state);
        // The expiry or the action may have failed a check on which a session depends.
        let sessions_ended = inner.state.end_dependants();
        drop(inner);

        if access == Access::Write || sessions_expired || checks_expired || sessions_ended {
            self.changed.send_replace(());
        }
        result
    }

    pub(super) fn faults(
        &self,
        server: &str,
        method: &Method,
        path: &str,
        lookup: Lookup,
    ) -> ActiveFaults {
        self.inner
            .lock()
            .faults
            .affecting(server, method, path, lookup)
    }

    pub(super) fn log_request(&self, line: String, over_http2: bool) {
        let mut inner = self.inner.lock();
        if inner.log.len() == LOG_MAX {
            inner.log.pop_front();
        }
        inner.log.push_back(line);
        inner.traffic.over_http2 += usize::from(over_http2);
        drop(inner);
        self.traffic_changed.send_replace(());
    }

    /// Counts a connection. Returns its maximum number of HTTP/2 streams, if it may use HTTP/2, and
    /// the token that closes it.
    pub(super) fn record_connection(&self) -> (Option<u32>, CancellationToken) {
        let mut inner = self.inner.lock();
        inner.traffic.connections += 1;
        let settings = (inner.http2, inner.closed.clone());
        drop(inner);
        self.traffic_changed.send_replace(());
        settings
    }

    /// Expires sessions and heartbeats on time.
    pub(super) async fn expire(&self) {
        let mut changed = self.changed.subscribe();
        loop {
            let next_expiry = self.inner.lock().state.next_expiry();
            let Some(deadline) = next_expiry else {
                // Cannot fail, because the sender is in `self`.
                let _ = changed.changed().await;
                continue;
            };

            // A change may have moved the deadline. Otherwise any access applies the expiry.
            let change = tokio::time::timeout_at(deadline, changed.changed()).await;
            if change.is_err() {
                self.with(Access::Read, |_| ());
            }
        }
    }
}
