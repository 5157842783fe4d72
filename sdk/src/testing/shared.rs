//! The state that connections and handles of the registry share.

use std::collections::VecDeque;

use http::Method;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::fault::{ActiveFaults, Faults};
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
    pub(super) heard: watch::Sender<()>,
}

impl Shared {
    pub(super) fn with<T>(&self, changes: bool, act: impl FnOnce(&mut State) -> T) -> T {
        let now = tokio::time::Instant::now();
        let mut inner = self.inner.lock();
        let expired = inner.state.expire_sessions(now) | inner.state.expire_beats(now);
        let done = act(&mut inner.state);
        let ended = inner.state.end_dependants();
        drop(inner);
        if changes || expired || ended {
            self.changed.send_replace(());
        }
        done
    }

    pub(super) fn faults(
        &self,
        server: &str,
        method: &Method,
        path: &str,
        arrives: bool,
    ) -> ActiveFaults {
        self.inner
            .lock()
            .faults
            .affecting(server, method, path, arrives)
    }

    pub(super) fn note(&self, line: String, over_http2: bool) {
        let mut inner = self.inner.lock();
        if inner.log.len() == LOG_MAX {
            inner.log.pop_front();
        }
        inner.log.push_back(line);
        inner.traffic.over_http2 += usize::from(over_http2);
        drop(inner);
        self.heard.send_replace(());
    }

    /// Counts a connection. Returns its maximum number of HTTP/2 streams, if it may use HTTP/2, and
    /// the token that closes it.
    pub(super) fn connected(&self) -> (Option<u32>, CancellationToken) {
        let mut inner = self.inner.lock();
        inner.traffic.connections += 1;
        let settings = (inner.http2, inner.closed.clone());
        drop(inner);
        self.heard.send_replace(());
        settings
    }

    /// Expires sessions and heartbeats on time.
    pub(super) async fn expire(&self) {
        let mut changed = self.changed.subscribe();
        loop {
            let next = self.inner.lock().state.next_expiry();
            match next {
                None => drop(changed.changed().await),
                Some(at) => match tokio::time::timeout_at(at, changed.changed()).await {
                    Ok(_) => {}
                    Err(_) => self.with(false, |_| ()),
                },
            }
        }
    }
}
