//! The connection pool.
//!
//! A connection returns to the pool when its response has ended, without a task per request.
//! Requests over HTTP/2 share connections. The pool does not retry: it reports whether a connection
//! was used before, and returns an unsent request. Used by [`crate::http::Transport`] and by
//! `call`.
//!
//! A connection makes progress only while the runtime that opened it runs. So it serves only the
//! requests of that runtime. The limits count the connections of all runtimes.

use std::fmt;
use std::hash::Hash;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{self, Handle};

use super::connect::{self, ConnectError, Http1Sender};
use super::dialer::{Dialer, Stream};
use super::idle_connections::{IdleConnections, Reservation, Reuse};
use super::pool_settings::{Bounds, Ping, PoolSettings, Protocol};
use super::pooled_connection::{PooledConnection, Sender};
use super::request_body::RequestBody;
use super::shared_connections::{LeasedStream, SharedConnections, Usage};

/// See [`Peer::room_wait`].
const ROOM_WAIT: Duration = Duration::from_secs(30);

/// The other end of a connection.
pub(crate) struct Peer<'a> {
    pub(crate) authority: &'a str,
    pub(crate) socket: Option<SocketAddr>,
    pub(crate) bounds: Bounds,
    /// How long a request waits for a stream if a limit forbids another HTTP/2 connection;
    /// [`ROOM_WAIT`] if none.
    pub(crate) room_wait: Option<Duration>,
    /// A dialer of the mesh, which replaces that of the pool, and the service in the peer's
    /// certificate.
    pub(crate) mesh: Option<(&'a Dialer, &'a str)>,
}

/// Whether a connection was opened for the request that leases it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    New,
    Reused,
}

/// Connections by key, such as an endpoint or a server. Clones share them.
pub struct Pool<K, B> {
    shared: Arc<IdleConnections<K, B>>,
}

impl<K, B> Clone for Pool<K, B> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<K, B> fmt::Debug for Pool<K, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("settings", &self.shared.settings)
            .finish_non_exhaustive()
    }
}

impl<K: Copy + Eq + Hash + Send + 'static, B: RequestBody> Pool<K, B> {
    /// Builds an empty pool.
    #[must_use]
    pub fn new(settings: PoolSettings) -> Self {
        Self::pinging(settings, Ping::default())
    }

    /// Builds an empty pool that checks silent HTTP/2 connections with the given intervals.
    pub(crate) fn pinging(settings: PoolSettings, ping: Ping) -> Self {
        Self {
            shared: Arc::new(IdleConnections::new(settings, ping)),
        }
    }

    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &PoolSettings {
        &self.shared.settings
    }

    /// Returns a connection to `authority`: an idle one if there is one, otherwise a new one.
    ///
    /// # Errors
    /// [`ConnectError`] when no connection can be opened; no byte of a request was sent.
    pub async fn lease(
        &self,
        key: K,
        authority: &str,
        socket: Option<SocketAddr>,
        bounds: Bounds,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        let peer = Peer {
            authority,
            socket,
            bounds,
            room_wait: None,
            mesh: None,
        };
        let fresh = false;
        self.lease_to(key, &peer, fresh).await
    }

    /// Returns a connection that no request has used. With HTTP/2 it is a shared one.
    ///
    /// # Errors
    /// [`ConnectError`] when no connection can be opened; no byte of a request was sent.
    pub async fn lease_fresh(
        &self,
        key: K,
        authority: &str,
        socket: Option<SocketAddr>,
        bounds: Bounds,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        let peer = Peer {
            authority,
            socket,
            bounds,
            room_wait: None,
            mesh: None,
        };
        let fresh = true;
        self.lease_to(key, &peer, fresh).await
    }

    /// Returns a connection as [`Self::lease_fresh`] if `fresh`, otherwise as [`Self::lease`].
    pub(crate) async fn lease_to(
        &self,
        key: K,
        peer: &Peer<'_>,
        fresh: bool,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        let runtime = Handle::current().id();
        if self.settings().protocol == Protocol::Http2 {
            return self.lease_http2(key, runtime, peer).await;
        }

        let mut found = if fresh {
            Reuse::None
        } else {
            self.shared.take(key, runtime)
        };
        if matches!(found, Reuse::Busy) {
            // A connection whose response has just ended becomes ready once its task has run.
            tokio::task::yield_now().await;
            found = self.shared.take(key, runtime);
        }
        if let Reuse::Ready(sender, keep_alive) = found {
            return Ok(self.http1(key, runtime, sender, keep_alive, Origin::Reused));
        }

        // Handshakes are boxed, because every call copies its future and few open a connection.
        let (stream, reservation) = Box::pin(self.open(key, peer)).await?;
        let Reservation {
            count,
            pending_count,
        } = reservation;
        let sender = Box::pin(connect::http1(stream, peer.authority, count)).await?;
        drop(pending_count);
        Ok(self.http1(key, runtime, sender, None, Origin::New))
    }

    /// Reserves a stream for one request on an HTTP/2 connection to `peer`. Requests with the same
    /// `key` share connections. Another connection is opened only if the open ones are at their
    /// limit of concurrent streams.
    async fn lease_http2(
        &self,
        key: K,
        runtime: runtime::Id,
        peer: &Peer<'_>,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        let connections = self.shared.http2_connections(key, runtime);
        if !connections.has_queue()
            && let Some(leased) = connections.lease()
        {
            return Ok(Self::http2(leased, Origin::Reused));
        }
        Box::pin(self.open_http2(key, &connections, peer)).await
    }

    /// Opens another HTTP/2 connection for a request that has found no room, unless room comes
    /// first. A request is never queued on a full connection, where it would wait without a bound.
    async fn open_http2(
        &self,
        key: K,
        connections: &SharedConnections<B>,
        peer: &Peer<'_>,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        let mut patience = pin!(tokio::time::sleep(peer.room_wait.unwrap_or(ROOM_WAIT)));

        // One connection is opened at a time, so that a burst of requests does not open one each.
        let _turn = connections.turn().await;
        let ((stream, reservation), dialing) = loop {
            connections.until_limit_is_known().await;
            if let Some(leased) = connections.lease() {
                return Ok(Self::http2(leased, Origin::Reused));
            }

            let began = tokio::time::Instant::now();
            match self.open(key, peer).await {
                Err(error @ ConnectError::Bound { .. }) if connections.has_usable() => {
                    tokio::select! {
                        () = connections.room.notified() => {}
                        () = &mut patience => return Err(error),
                    }
                }
                opened => break (opened?, began.elapsed()),
            }
        };

        // Both guards count against limits: `count` while the connection is open, and
        // `pending_count` until its handshake is done.
        let Reservation {
            count,
            pending_count,
        } = reservation;
        let usage = Usage::new(&connections.room);
        let sender = Box::pin(connect::http2(
            stream,
            dialing,
            peer.authority,
            count,
            Arc::clone(&usage),
            &self.shared.ping,
        ))
        .await?;
        drop(pending_count);

        // Any connection beyond the first for a key is surplus. Make sure that the periodic cleanup
        // task runs, which closes it once it is idle.
        let (leased, is_surplus) = connections.add(sender, usage);
        if is_surplus {
            self.shared.keep_sweeping();
        }
        Ok(Self::http2(leased, Origin::New))
    }

    /// Opens a connection within the limits, without the HTTP handshake.
    async fn open(&self, key: K, peer: &Peer<'_>) -> Result<(Stream, Reservation), ConnectError> {
        let reserved = self.shared.reserve(key, peer.bounds);
        let reservation = reserved.map_err(|limit| ConnectError::Bound {
            authority: peer.authority.to_owned(),
            what: limit.what,
            max: limit.max,
        })?;

        let settings = self.settings();
        let timeout = peer
            .bounds
            .connect_timeout
            .unwrap_or(settings.connect_timeout);
        let mesh_dialer = peer
            .mesh
            .map(|(dialer, service)| dialer.for_service(service));
        let dialer = mesh_dialer.as_ref().unwrap_or(&settings.dialer);

        let stream = connect::open(dialer, peer.authority, peer.socket, timeout).await?;
        Ok((stream, reservation))
    }

    fn http1(
        &self,
        key: K,
        runtime: runtime::Id,
        sender: Http1Sender<B>,
        keep_alive: Option<Duration>,
        origin: Origin,
    ) -> PooledConnection<K, B> {
        PooledConnection {
            sender: Sender::Http1 {
                sender,
                key,
                runtime,
                pool: Arc::clone(&self.shared),
                keep_alive,
            },
            reused: origin == Origin::Reused,
        }
    }

    #[inline]
    fn http2((sender, stream): LeasedStream<B>, origin: Origin) -> PooledConnection<K, B> {
        PooledConnection {
            sender: Sender::Http2 { sender, stream },
            reused: origin == Origin::Reused,
        }
    }

    /// Returns the number of open connections: in use, idle or being opened.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.count()
    }

    /// Closes the idle connections of keys that `keep` rejects, such as endpoints that left.
    pub fn retain(&self, keep: impl FnMut(&K) -> bool) {
        self.shared.retain(keep);
    }

    /// Closes every idle connection. Connections in use return to the pool when their response has
    /// ended.
    pub fn clear(&self) {
        self.shared.clear();
    }
}
