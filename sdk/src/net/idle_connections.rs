//! The connections of a pool, by key: the idle ones, and the number of open ones.
//!
//! Idle connections are reused last in, first out, so that a few stay warm and the others time out.
//! A sweep closes those; it runs only while there are idle connections, or several to one HTTP/2
//! server. Used by [`super::Pool`] and, to return a connection, by [`super::PooledConnection`].

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::connect::{ConnectionCount, Http1Sender};
use super::pool_settings::{Bounds, Ping, PoolSettings};
use super::shared_connections::SharedConnections;

/// The minimum time between two sweeps.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(10);

pub(super) struct IdleConnections<K, B> {
    pub(super) settings: PoolSettings,
    pub(super) ping: Arc<Mutex<Ping>>,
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
    // The HTTP/2 connections, by the runtime that drives them.
    shared: Vec<(runtime::Id, Arc<SharedConnections<B>>)>,
}

struct IdleConnection<B> {
    sender: Http1Sender<B>,
    /// The runtime that drives the connection.
    runtime: runtime::Id,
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

/// A limit that forbids another connection.
pub(super) struct LimitReached {
    /// The limited resource.
    pub(super) what: &'static str,
    pub(super) max: usize,
}

/// The counts of a connection that is about to be opened.
pub(super) struct Reservation {
    /// Held while the connection is open.
    pub(super) count: ConnectionCount,
    /// Counts against the limit on connections that are being opened. Held until the handshake is
    /// done.
    pub(super) pending_count: Arc<()>,
}

impl<B> IdleConnection<B> {
    /// Returns whether the server has closed the connection, or is about to by its `Keep-Alive`.
    #[inline]
    fn is_unusable(&self) -> bool {
        self.sender.is_closed()
            || self
                .keep_alive
                .is_some_and(|max| self.since.elapsed() >= max)
    }
}

impl<B> Default for KeyConnections<B> {
    fn default() -> Self {
        Self {
            open: Arc::default(),
            opening: Arc::default(),
            idle: Vec::new(),
            shared: Vec::new(),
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
            ping: Arc::new(Mutex::new(ping)),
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

    /// Counts a connection that is about to be opened, unless a limit forbids it.
    pub(super) fn reserve(&self, key: K, bounds: Bounds) -> Result<Reservation, LimitReached> {
        if self.count() >= self.settings.connections_max {
            return Err(LimitReached {
                what: "connections in total",
                max: self.settings.connections_max,
            });
        }

        // Checked and counted under one lock, so that a burst cannot exceed the limits.
        let mut keys = self.keys.lock();
        let connections = keys.entry(key).or_default();

        // A strong count includes the pool's own reference, so `>` means that the limit is reached.
        if Arc::strong_count(&connections.open) > bounds.connections as usize {
            return Err(LimitReached {
                what: "connections to the endpoint",
                max: bounds.connections as usize,
            });
        }
        if Arc::strong_count(&connections.opening) > bounds.opening as usize {
            return Err(LimitReached {
                what: "requests waiting for a connection to the endpoint",
                max: bounds.opening as usize,
            });
        }

        Ok(Reservation {
            count: (Arc::clone(&self.open), Arc::clone(&connections.open)),
            pending_count: Arc::clone(&connections.opening),
        })
    }

    /// Takes the connection of a runtime that was used last, and drops closed and expired ones on
    /// the way.
    pub(super) fn take(&self, key: K, runtime: runtime::Id) -> Reuse<B> {
        let mut keys = self.keys.lock();
        let Some(KeyConnections { idle, .. }) = keys.get_mut(&key) else {
            return Reuse::None;
        };

        // The newest first, so that a few connections stay warm and the others time out.
        let mut found = Reuse::None;
        for position in (0..idle.len()).rev() {
            if idle[position].is_unusable() {
                idle.remove(position);
                continue;
            }
            if idle[position].runtime != runtime {
                continue;
            }

            if idle[position].sender.is_ready() {
                let connection = idle.remove(position);
                return Reuse::Ready(connection.sender, connection.keep_alive);
            }
            found = Reuse::Busy;
        }
        found
    }

    /// Returns the shared HTTP/2 connections of a key and a runtime; none may be open yet.
    pub(super) fn http2_connections(
        &self,
        key: K,
        runtime: runtime::Id,
    ) -> Arc<SharedConnections<B>> {
        let mut keys = self.keys.lock();
        let shared = &mut keys.entry(key).or_default().shared;
        if let Some((_, connections)) = shared.iter().find(|(owner, _)| *owner == runtime) {
            return Arc::clone(connections);
        }

        // A program may start a runtime for each call, so those that have ended are forgotten. A
        // second reference means that a request is opening a connection.
        shared.retain(|(_, others)| others.has_usable() || Arc::strong_count(others) > 1);
        let connections = Arc::default();
        shared.push((runtime, Arc::clone(&connections)));
        connections
    }

    /// Closes the idle connections of keys that `keep` rejects.
    pub(super) fn retain(&self, mut keep: impl FnMut(&K) -> bool) {
        self.keys.lock().retain(|key, _| keep(key));
    }

    /// Closes every idle connection.
    pub(super) fn clear(&self) {
        self.keys.lock().retain(|_, connections| {
            connections.idle.clear();
            connections.shared.clear();
            connections.is_used()
        });
    }

    /// Closes connections that have been idle for too long. Returns whether nothing is left for
    /// another sweep.
    fn sweep(&self, now: Instant) -> bool {
        let idle_timeout = self.settings.idle_timeout;
        let mut keys = self.keys.lock();

        let mut has_surplus = false;
        keys.retain(|_, connections| {
            connections.idle.retain(|idle| {
                !idle.sender.is_closed() && now.duration_since(idle.since) < idle_timeout
            });
            for (_, shared) in &connections.shared {
                has_surplus |= shared.sweep();
            }

            // A key with connections in use stays, because it holds their counts.
            !connections.idle.is_empty() || !connections.shared.is_empty() || connections.is_used()
        });

        let is_done = !has_surplus && keys.values().all(|connections| connections.idle.is_empty());
        if is_done {
            // Reset under the lock, so that a connection returned afterwards starts a new sweep.
            self.sweeping.store(false, Relaxed);
        }
        is_done
    }
}

impl<K: Copy + Eq + Hash + Send + 'static, B: Send + 'static> IdleConnections<K, B> {
    /// Keeps a connection for the next request. Closes it instead if it may not be idle at all, or
    /// its key has enough idle connections on its runtime.
    pub(super) fn put(
        self: &Arc<Self>,
        key: K,
        runtime: runtime::Id,
        sender: Http1Sender<B>,
        keep_alive: Option<Duration>,
    ) {
        if self.settings.idle_timeout.is_zero() || keep_alive == Some(Duration::ZERO) {
            return;
        }

        {
            let mut keys = self.keys.lock();
            let idle = &mut keys.entry(key).or_default().idle;
            let idle_max = self.settings.idle_max;
            let of_runtime = idle.iter().filter(|other| other.runtime == runtime);
            if idle.len() >= idle_max && of_runtime.count() >= idle_max {
                return;
            }
            idle.push(IdleConnection {
                sender,
                runtime,
                since: Instant::now(),
                keep_alive,
            });
        }

        self.keep_sweeping();
    }

    /// Starts the sweep unless it runs.
    pub(super) fn keep_sweeping(self: &Arc<Self>) {
        // It usually runs, and a load costs less than a swap.
        if self.sweeping.load(Relaxed) {
            return;
        }
        let was_sweeping = self.sweeping.swap(true, Relaxed);
        if !was_sweeping {
            self.start_sweeping();
        }
    }

    /// Spawns the task that sweeps until nothing is left to close, or the pool is dropped.
    fn start_sweeping(self: &Arc<Self>) {
        let Ok(runtime) = runtime::Handle::try_current() else {
            // The response was read outside a runtime; the next returned connection starts the
            // sweep.
            self.sweeping.store(false, Relaxed);
            return;
        };

        let mut sweeper = Sweeper(Arc::downgrade(self));
        let dropped = self.dropped.clone();
        let interval = (self.settings.idle_timeout / 4).max(SWEEP_INTERVAL_MIN);

        runtime.spawn(async move {
            while dropped
                .run_until_cancelled(tokio::time::sleep(interval))
                .await
                .is_some()
            {
                if sweeper.sweep() {
                    return;
                }
            }
        });
    }
}

/// The pool of a task that sweeps. Weak, because the task must not keep its connections alive.
struct Sweeper<K, B>(Weak<IdleConnections<K, B>>);

impl<K: Copy + Eq + Hash, B> Sweeper<K, B> {
    /// Sweeps once. Returns whether the task is done.
    fn sweep(&mut self) -> bool {
        let is_done = self
            .0
            .upgrade()
            .is_none_or(|pool| pool.sweep(Instant::now()));
        if is_done {
            // The pool knows it already, and may have started the next task.
            self.0 = Weak::new();
        }
        is_done
    }
}

impl<K, B> Drop for Sweeper<K, B> {
    /// If the task ends with its runtime, a request of another runtime starts the next one.
    fn drop(&mut self) {
        if let Some(pool) = self.0.upgrade() {
            pool.sweeping.store(false, Relaxed);
        }
    }
}
