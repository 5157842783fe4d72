//! The connections of a pool, by key: the idle ones, and the number of open ones.
//!
//! Idle connections are reused last in, first out, so that a few stay warm and the others time out.
//! A sweep closes those; it runs only while there are idle connections, or several to one HTTP/2
//! server. Used by [`super::Pool`] and, to return a connection, by [`super::PooledConnection`].

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::connect::{ConnectionCount, Http1Sender};
use super::pool_settings::{Bounds, Ping, PoolSettings};
use super::shared_connections::SharedConnections;

pub(super) struct IdleConnections<K, B> {
    pub(super) settings: PoolSettings,
    pub(super) ping: Ping,
    keys: Mutex<HashMap<K, KeyConnections<B>, BuildHasherDefault<KeyHasher>>>,
    // `strong_count - 1` is the number of open connections.
    open: Arc<()>,
    sweeping: AtomicBool,
    dropped: CancellationToken,
    _drop_guard: DropGuard,
}

/// Each call hashes its key twice. This process generates the keys, so the hash need not resist
/// collision attacks.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        });
    }

    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}

struct KeyConnections<B> {
    // `strong_count - 1` is the number of open connections, and of those being opened.
    open: Arc<()>,
    opening: Arc<()>,
    // The oldest first.
    idle: Vec<IdleConnection<B>>,
    shared: Option<Arc<SharedConnections<B>>>,
}

struct IdleConnection<B> {
    sender: Http1Sender<B>,
    since: Instant,
    /// The limit that follows from the server's `Keep-Alive`.
    keep_alive: Option<Duration>,
}

/// The result of looking for an idle connection.
pub(super) enum Reuse<B> {
    Ready(Http1Sender<B>, Option<Duration>),
    /// There are connections, but none is ready for a request yet.
    Busy,
    None,
}

impl<B> Default for KeyConnections<B> {
    fn default() -> Self {
        Self {
            open: Arc::default(),
            opening: Arc::default(),
            idle: Vec::new(),
            shared: None,
        }
    }
}

impl<B> KeyConnections<B> {
    fn is_used(&self) -> bool {
        Arc::strong_count(&self.open) > 1 || Arc::strong_count(&self.opening) > 1
    }
}

impl<K: Copy + Eq + Hash, B> IdleConnections<K, B> {
    pub(super) fn new(settings: PoolSettings, ping: Ping) -> Self {
        let dropped = CancellationToken::new();
        Self {
            settings,
            ping,
            keys: Mutex::default(),
            open: Arc::new(()),
            sweeping: AtomicBool::new(false),
            _drop_guard: dropped.clone().drop_guard(),
            dropped,
        }
    }

    /// Returns the number of open connections: in use, idle or being opened.
    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    /// Counts a connection that is about to be opened. Returns the count to hold while it is open,
    /// and the one to hold until it is open.
    ///
    /// # Errors
    /// The limit that was reached: its description and value.
    pub(super) fn reserve(
        &self,
        key: K,
        bounds: Bounds,
    ) -> Result<(ConnectionCount, Arc<()>), (&'static str, usize)> {
        let max = self.settings.connections_max;
        if self.count() >= max {
            return Err(("connections in total", max));
        }
        // Checked and counted under one lock, so that a burst cannot exceed the limits.
        let mut keys = self.keys.lock();
        let key = keys.entry(key).or_default();
        if Arc::strong_count(&key.open) > bounds.connections as usize {
            return Err(("connections to the endpoint", bounds.connections as usize));
        }
        if Arc::strong_count(&key.opening) > bounds.opening as usize {
            return Err((
                "requests waiting for a connection to the endpoint",
                bounds.opening as usize,
            ));
        }
        Ok((
            (Arc::clone(&self.open), Arc::clone(&key.open)),
            Arc::clone(&key.opening),
        ))
    }

    /// Takes the connection that was used last, and drops closed and expired ones on the way.
    pub(super) fn take(&self, key: K) -> Reuse<B> {
        let mut keys = self.keys.lock();
        let Some(key) = keys.get_mut(&key) else {
            return Reuse::None;
        };
        for position in (0..key.idle.len()).rev() {
            let IdleConnection {
                ref sender,
                since,
                keep_alive,
            } = key.idle[position];
            if sender.is_closed() || keep_alive.is_some_and(|max| since.elapsed() >= max) {
                key.idle.remove(position);
            } else if sender.is_ready() {
                return Reuse::Ready(key.idle.remove(position).sender, keep_alive);
            }
        }
        if key.idle.is_empty() {
            Reuse::None
        } else {
            Reuse::Busy
        }
    }

    /// Returns the shared HTTP/2 connections of a key; none may be open yet.
    pub(super) fn shared(&self, key: K) -> Arc<SharedConnections<B>> {
        Arc::clone(
            self.keys
                .lock()
                .entry(key)
                .or_default()
                .shared
                .get_or_insert_default(),
        )
    }

    /// Closes the idle connections of keys that `keep` rejects.
    pub(super) fn retain(&self, mut keep: impl FnMut(&K) -> bool) {
        self.keys.lock().retain(|key, _| keep(key));
    }

    /// Closes every idle connection.
    pub(super) fn clear(&self) {
        self.keys.lock().retain(|_, key| {
            key.idle.clear();
            key.shared = None;
            key.is_used()
        });
    }

    /// Closes connections that have been idle for too long; returns whether no idle connection is
    /// left.
    fn sweep(&self, now: Instant) -> bool {
        let idle_timeout = self.settings.idle_timeout;
        let mut keys = self.keys.lock();
        let mut surplus = false;
        keys.retain(|_, key| {
            key.idle.retain(|idle| {
                !idle.sender.is_closed() && now.duration_since(idle.since) < idle_timeout
            });
            surplus |= key.shared.as_ref().is_some_and(|shared| shared.sweep());
            !key.idle.is_empty() || key.shared.is_some() || key.is_used()
        });
        let empty = !surplus && keys.values().all(|key| key.idle.is_empty());
        if empty {
            // Reset under the lock, so that a connection returned afterwards starts a new sweep.
            self.sweeping.store(false, Relaxed);
        }
        empty
    }
}

impl<K: Copy + Eq + Hash + Send + 'static, B: Send + 'static> IdleConnections<K, B> {
    /// Keeps a connection for the next request.
    pub(super) fn put(
        self: &Arc<Self>,
        key: K,
        sender: Http1Sender<B>,
        keep_alive: Option<Duration>,
    ) {
        if self.settings.idle_timeout.is_zero() || keep_alive == Some(Duration::ZERO) {
            return;
        }
        {
            let mut keys = self.keys.lock();
            let idle = &mut keys.entry(key).or_default().idle;
            if idle.len() >= self.settings.idle_max {
                return;
            }
            idle.push(IdleConnection {
                sender,
                since: Instant::now(),
                keep_alive,
            });
        }
        self.keep_sweeping();
    }

    /// Starts the sweep unless it runs.
    pub(super) fn keep_sweeping(self: &Arc<Self>) {
        if !self.sweeping.load(Relaxed) && !self.sweeping.swap(true, Relaxed) {
            self.start_sweeping();
        }
    }

    fn start_sweeping(self: &Arc<Self>) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            // The response was read outside a runtime; the next returned connection starts the
            // sweep.
            self.sweeping.store(false, Relaxed);
            return;
        };
        let pool = Arc::downgrade(self);
        let dropped = self.dropped.clone();
        let interval = (self.settings.idle_timeout / 4).max(Duration::from_millis(10));
        runtime.spawn(async move {
            while dropped
                .run_until_cancelled(tokio::time::sleep(interval))
                .await
                .is_some()
            {
                let Some(pool) = pool.upgrade() else { return };
                if pool.sweep(Instant::now()) {
                    return;
                }
            }
        });
    }
}
