//! The HTTP/2 connections of one key, each shared by many requests.
//!
//! Requests fill the first connection before the next one is opened, so that surplus connections
//! become idle and are closed. A connection takes as many streams as the server allows, at most
//! [`STREAMS_MAX`], and only one until the server has stated its limit. Used by [`super::Pool`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering::Relaxed};

use hyper::client::conn::http2;
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, Notify};
use tokio_util::sync::CancellationToken;

use super::replay_body::ReplayBody;

/// Streams of one connection. Their windows together fit into that of the connection.
const STREAMS_MAX: u32 = 1_000;
/// Sweeps without a stream after which a surplus connection is closed.
const IDLE_SWEEPS: u32 = 4;

pub(super) struct SharedConnections<B> {
    open: Mutex<Vec<SharedConnection<B>>>,
    /// Held while a connection is opened, so that a burst of requests opens only as many as it
    /// needs.
    connect_lock: tokio::sync::Mutex<()>,
    /// Each request that holds that lock or waits for it has a clone.
    queued: Arc<()>,
    /// Notified when a full connection gets room.
    pub(super) room: Arc<Notify>,
}

/// The first place in the queue of the requests that have found no room.
pub(super) struct Turn<'a> {
    _lock: MutexGuard<'a, ()>,
    _queued: Arc<()>,
}

struct SharedConnection<B> {
    sender: http2::SendRequest<ReplayBody<B>>,
    usage: Arc<Usage>,
    idle_sweeps: u32,
}

/// How much of a connection is in use.
pub(super) struct Usage {
    streams: AtomicU32,
    /// The maximum that the server has stated.
    max: AtomicUsize,
    /// Whether the server refuses further streams.
    refuses: AtomicBool,
    /// Whether unread request bodies fill the window of the connection. A further one would wait
    /// for them.
    is_window_full: AtomicBool,
    /// Whether the server ends the connection because of its pings.
    has_ping_complaint: AtomicBool,
    /// Cancelled once `max` is set, or the connection has ended.
    pub(super) has_limit: CancellationToken,
    room: Arc<Notify>,
}

/// One stream of a connection; counted until it is dropped.
pub(super) struct Stream(Arc<Usage>);

impl Usage {
    pub(super) fn new(room: &Arc<Notify>) -> Arc<Self> {
        Arc::new(Self {
            streams: AtomicU32::new(0),
            max: AtomicUsize::new(1),
            refuses: AtomicBool::new(false),
            is_window_full: AtomicBool::new(false),
            has_ping_complaint: AtomicBool::new(false),
            has_limit: CancellationToken::new(),
            room: Arc::clone(room),
        })
    }

    /// Sets the maximum number of streams.
    pub(super) fn limit(&self, max: usize) {
        self.max.store(max, Relaxed);
    }

    pub(super) fn note_ping_complaint(&self) {
        self.has_ping_complaint.store(true, Relaxed);
        self.refuses.store(true, Relaxed);
    }

    pub(super) fn note_full_window(&self) {
        self.is_window_full.store(true, Relaxed);
    }

    pub(super) fn note_open_window(&self) {
        self.is_window_full.store(false, Relaxed);
        self.room.notify_one();
    }

    fn has_room(&self) -> bool {
        !self.is_window_full.load(Relaxed) && self.has_room_beside(self.streams.load(Relaxed))
    }

    fn has_room_beside(&self, streams: u32) -> bool {
        streams < STREAMS_MAX && (streams as usize) < self.max.load(Relaxed).max(1)
    }
}

impl Stream {
    fn begin(usage: &Arc<Usage>) -> Self {
        usage.streams.fetch_add(1, Relaxed);
        Self(Arc::clone(usage))
    }

    pub(super) fn has_ping_complaint(&self) -> bool {
        self.0.has_ping_complaint.load(Relaxed)
    }

    /// Ends the use of the connection for further requests, because its server refuses them.
    pub(super) fn retire_connection(&self) {
        self.0.refuses.store(true, Relaxed);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let before = self.0.streams.fetch_sub(1, Relaxed);
        if !self.0.has_room_beside(before) {
            self.0.room.notify_one();
        }
    }
}

/// A stream and the handle that sends its request.
pub(super) type LeasedStream<B> = (http2::SendRequest<ReplayBody<B>>, Stream);

impl<B> Default for SharedConnections<B> {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
            connect_lock: tokio::sync::Mutex::default(),
            queued: Arc::default(),
            room: Arc::default(),
        }
    }
}

impl<B> SharedConnections<B> {
    /// Returns a stream of the first connection that has room.
    pub(super) fn lease(&self) -> Option<LeasedStream<B>> {
        let mut open = self.open.lock();
        open.retain(SharedConnection::is_usable);
        open.iter()
            .find(|connection| connection.usage.has_room())
            .map(SharedConnection::lease)
    }

    /// Returns whether a connection is open and takes further requests.
    pub(super) fn has_usable(&self) -> bool {
        self.open.lock().iter().any(SharedConnection::is_usable)
    }

    /// Returns whether requests wait for room, which a new one must not pass.
    pub(super) fn has_queue(&self) -> bool {
        Arc::strong_count(&self.queued) > 1
    }

    /// Waits until the requests before this one have their streams.
    pub(super) async fn turn(&self) -> Turn<'_> {
        Turn {
            _queued: Arc::clone(&self.queued),
            _lock: self.connect_lock.lock().await,
        }
    }

    /// Waits until it is known how many streams the newest connection takes.
    pub(super) async fn until_limit_is_known(&self) {
        let newest = self.open.lock().last().map(|it| it.usage.has_limit.clone());
        if let Some(has_limit) = newest {
            has_limit.cancelled().await;
        }
    }

    /// Adds an open connection and returns its first stream, and whether it is a surplus one.
    pub(super) fn add(
        &self,
        sender: http2::SendRequest<ReplayBody<B>>,
        usage: Arc<Usage>,
    ) -> (LeasedStream<B>, bool) {
        let connection = SharedConnection {
            sender,
            usage,
            idle_sweeps: 0,
        };
        let leased = connection.lease();
        let mut open = self.open.lock();
        open.push(connection);
        (leased, open.len() > 1)
    }

    /// Closes surplus connections that are idle; returns whether a surplus connection is left.
    pub(super) fn sweep(&self) -> bool {
        let mut open = self.open.lock();

        // The first connection is no surplus, so it stays however long it is idle.
        let mut is_first = true;
        open.retain_mut(|connection| {
            if connection.usage.streams.load(Relaxed) == 0 {
                connection.idle_sweeps += 1;
            } else {
                connection.idle_sweeps = 0;
            }

            let is_needed = is_first || connection.idle_sweeps < IDLE_SWEEPS;
            is_first = false;
            connection.is_usable() && is_needed
        });

        open.len() > 1
    }
}

impl<B> SharedConnection<B> {
    fn is_usable(&self) -> bool {
        !self.sender.is_closed() && !self.usage.refuses.load(Relaxed)
    }

    fn lease(&self) -> LeasedStream<B> {
        (self.sender.clone(), Stream::begin(&self.usage))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_has_room_up_to_the_limit_of_its_server() {
        let usage = Usage::new(&Arc::default());
        usage.limit(2);
        let streams = [Stream::begin(&usage), Stream::begin(&usage)];
        assert!(!usage.has_room());
        drop(streams);
        assert!(usage.has_room());
        usage.limit(0);
        assert!(
            usage.has_room(),
            "one request shows whether the server still takes none"
        );
    }
}
