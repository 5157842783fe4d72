//! Makes room for a new connection at a limit, by closing those that have been idle longest.
//!
//! Browsers keep a connection for minutes after their last request, and open another when they need
//! one. A connection with a request in flight, a tunnel and raw TCP are never closed for another.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::connection::ConnectionState;
use super::limits::{Limit, ReachedLimits};

/// A client that has paused for less is probably sending its next request.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// The time between two searches for an idle connection while a client waits.
const SEARCH_EVERY: Duration = Duration::from_millis(50);
/// A search looks at all connections, so it closes one for every so many of them.
const CONNECTIONS_PER_CLOSED: usize = 256;

/// The HTTP connections that share a limit.
#[derive(Default)]
pub(crate) struct Closable(Mutex<Vec<Weak<ConnectionState>>>);

impl Closable {
    pub(crate) fn add(&self, state: &Arc<ConnectionState>) {
        let mut states = self.0.lock();
        // Ended connections are removed only when the list would have to grow.
        if states.len() == states.capacity() {
            states.retain(|state| state.strong_count() > 0);
            let open = states.len();
            states.reserve(open);
        }
        states.push(Arc::downgrade(state));
    }

    /// Closes the `count` connections that have been idle longest, among those for which `may_close`
    /// holds. Returns whether there was any.
    pub(super) fn close_longest_idle(
        &self,
        count: usize,
        may_close: impl Fn(&ConnectionState, Duration) -> bool,
    ) -> bool {
        let now = Instant::now();
        let mut idle = Vec::new();
        for state in self.0.lock().iter().filter_map(Weak::upgrade) {
            if let Some(since) = state.idle_since()
                && may_close(&state, now - since)
            {
                idle.push((since, state));
            }
        }

        if idle.len() > count {
            idle.select_nth_unstable_by_key(count, |(since, _)| *since);
            idle.truncate(count);
        }
        for (_, state) in &idle {
            state.evict();
        }
        !idle.is_empty()
    }
}

/// The limit `connections_max`, for all workers together.
pub(crate) struct Capacity {
    max: usize,
    permits: Arc<Semaphore>,
    pub(crate) closable: Closable,
    pub(crate) reached: ReachedLimits,
}

impl Capacity {
    pub(crate) fn new(max: usize) -> Capacity {
        Capacity {
            max,
            permits: Arc::new(Semaphore::new(max)),
            closable: Closable::default(),
            reached: ReachedLimits::default(),
        }
    }

    /// Returns the permit for a connection if one is free.
    pub(crate) fn try_admit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).try_acquire_owned().ok()
    }

    /// Returns the permit for a connection. Waits while all others are in use.
    pub(crate) async fn admit(&self) -> OwnedSemaphorePermit {
        if let Some(permit) = self.try_admit() {
            return permit;
        }
        self.reached.record(Limit::Connections);

        let count = self.max.div_ceil(CONNECTIONS_PER_CLOSED);
        let mut has_waited = false;
        loop {
            let has_closed = self
                .closable
                .close_longest_idle(count, |_, idle| idle >= IDLE_MIN);
            if !has_closed && !has_waited {
                has_waited = true;
                self.reached.record(Limit::BusyConnections);
            }

            // The semaphore is never closed.
            let acquiring = Arc::clone(&self.permits).acquire_owned();
            if let Ok(Ok(permit)) = tokio::time::timeout(SEARCH_EVERY, acquiring).await {
                return permit;
            }
        }
    }

    /// Says that clients have lately had to wait, if they have.
    pub(crate) fn shortage(&self) -> Option<String> {
        let max = self.max;
        let is_short = self.reached.is_recent(Limit::BusyConnections);
        is_short.then(|| format!("new clients have waited, because all {max} connections were in use (connections_max)"))
    }
}
