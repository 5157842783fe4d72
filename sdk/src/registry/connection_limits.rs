//! Keeps a client below the number of connections that a server accepts from one address: 200 for a
//! Consul agent.
//!
//! Over HTTP/1.1 each pending request needs a connection. Blocking queries beyond the limit take
//! turns: each waits for a shorter time, so that every query has its turn within [`CYCLE`]. Over
//! HTTP/2 they share a connection, and pipes in memory are not counted. Used by `transport`,
//! `failover` and `api`.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum number of connections for blocking queries, and for all other requests. Other programs
/// on the host need some as well.
const CONNECTIONS_MAX: usize = 64;
/// The time in which every blocking query has its turn.
const CYCLE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ConnectionLimits {
    queries: Semaphore,
    requests: Semaphore,
    // Blocking queries that are pending or have to wait for their turn.
    pending: AtomicUsize,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            queries: Semaphore::new(CONNECTIONS_MAX),
            requests: Semaphore::new(CONNECTIONS_MAX),
            pending: AtomicUsize::new(0),
        }
    }
}

/// The turn of one blocking query.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    pending: Option<&'a AtomicUsize>,
    _connection: Option<SemaphorePermit<'a>>,
}

impl Turn<'_> {
    /// The turn of a query that needs no connection of its own.
    pub(super) const SHARED: Turn<'static> = Turn {
        pending: None,
        _connection: None,
    };

    /// Returns how long the server may wait before it responds.
    pub(crate) fn limit(&self, wait: Duration) -> Duration {
        let pending = self.pending.map_or(0, |pending| pending.load(Relaxed));
        if pending <= CONNECTIONS_MAX {
            return wait;
        }
        wait.min(CYCLE.mul_f64(CONNECTIONS_MAX as f64 / pending as f64))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if let Some(pending) = self.pending {
            pending.fetch_sub(1, Relaxed);
        }
    }
}

impl ConnectionLimits {
    /// Waits for the turn of a blocking query.
    pub(super) async fn turn(&self) -> Turn<'_> {
        self.pending.fetch_add(1, Relaxed);
        // Counted from here on, also if the caller stops waiting.
        let mut turn = Turn {
            pending: Some(&self.pending),
            _connection: None,
        };
        turn._connection = self.queries.acquire().await.ok();
        turn
    }

    /// Waits for a connection for any other request.
    pub(super) async fn request(&self) -> Option<SemaphorePermit<'_>> {
        self.requests.acquire().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn queries_beyond_the_limit_wait_for_a_shorter_time() {
        let limits = ConnectionLimits::default();
        let wait = Duration::from_secs(60);
        let mut turns = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            turns.push(limits.turn().await);
        }
        assert_eq!(turns[0].limit(wait), wait);
        let mut late = std::pin::pin!(limits.turn());
        assert!(
            tokio::time::timeout(Duration::from_millis(10), &mut late)
                .await
                .is_err()
        );
        assert!(turns[0].limit(wait) < CYCLE);
        turns.pop();
        let late = late.await;
        assert_eq!(late.limit(wait), wait);
        drop((late, turns));
        assert_eq!(limits.pending.load(Relaxed), 0);
        assert_eq!(Turn::SHARED.limit(wait), wait);
    }
}
