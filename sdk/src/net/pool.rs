//! The connection pool.
//!
//! A connection returns to the pool when its response has ended, without a task per request.
//! Requests over HTTP/2 share connections. The pool does not retry: it reports whether a connection
//! was used before, and returns an unsent request. Used by [`crate::http::Transport`] and by
//! `call`. A program with several runtimes builds one pool per runtime.

use std::fmt;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::connect::{self, ConnectError, ConnectionCount, Http1Sender};
use super::dialer::{Dialer, Stream};
use super::idle_connections::{IdleConnections, Reuse};
use super::pool_settings::{Bounds, Ping, PoolSettings, Protocol};
use super::pooled_connection::{PooledConnection, Sender};
use super::request_body::RequestBody;
use super::shared_connections::Usage;

/// The other end of a connection.
pub(crate) struct Peer<'a> {
    pub(crate) authority: &'a str,
    pub(crate) socket: Option<SocketAddr>,
    pub(crate) bounds: Bounds,
    /// A dialer of the mesh, which replaces that of the pool, and the service in the peer's
    /// certificate.
    pub(crate) mesh: Option<(&'a Dialer, &'a str)>,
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
    #[doc(hidden)]
    pub async fn lease(
        &self,
        key: K,
        authority: &str,
        socket: Option<SocketAddr>,
        bounds: Bounds,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        self.lease_to(
            key,
            &Peer {
                authority,
                socket,
                bounds,
                mesh: None,
            },
            false,
        )
        .await
    }

    /// Returns a connection that no request has used. With HTTP/2 it is a shared one.
    ///
    /// # Errors
    /// [`ConnectError`] when no connection can be opened; no byte of a request was sent.
    #[doc(hidden)]
    pub async fn lease_fresh(
        &self,
        key: K,
        authority: &str,
        socket: Option<SocketAddr>,
        bounds: Bounds,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        self.lease_to(
            key,
            &Peer {
                authority,
                socket,
                bounds,
                mesh: None,
            },
            true,
        )
        .await
    }

    /// Returns a connection as [`Self::lease_fresh`] if `fresh`, otherwise as [`Self::lease`].
    pub(crate) async fn lease_to(
        &self,
        key: K,
        peer: &Peer<'_>,
        fresh: bool,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        if self.settings().protocol == Protocol::Http2 {
            return self.lease_shared(key, peer).await;
        }
        let mut found = if fresh {
            Reuse::None
        } else {
            self.shared.take(key)
        };
        if matches!(found, Reuse::Busy) {
            // A connection whose response has just ended becomes ready once its task has run.
            tokio::task::yield_now().await;
            found = self.shared.take(key);
        }
        if let Reuse::Ready(sender, keep_alive) = found {
            return Ok(self.http1(key, sender, keep_alive, true));
        }
        // Handshakes are boxed, because every call copies its future and few open a connection.
        let (stream, count, opening) = Box::pin(self.open(key, peer)).await?;
        let sender = Box::pin(connect::http1(stream, peer.authority, count)).await?;
        drop(opening);
        Ok(self.http1(key, sender, None, false))
    }

    async fn lease_shared(
        &self,
        key: K,
        peer: &Peer<'_>,
    ) -> Result<PooledConnection<K, B>, ConnectError> {
        let shared = self.shared.shared(key);
        let pooled = |(sender, stream), reused| PooledConnection {
            sender: Sender::Http2 { sender, stream },
            reused,
        };
        if let Some(leased) = shared.lease() {
            return Ok(pooled(leased, true));
        }
        let _opening = shared.opening.lock().await;
        if let Some(leased) = shared.lease() {
            return Ok(pooled(leased, true));
        }
        let (stream, count, opening) = match Box::pin(self.open(key, peer)).await {
            Ok(opened) => opened,
            // The request waits for a stream of an open connection.
            Err(error @ ConnectError::Bound { .. }) => {
                return shared
                    .lease_any()
                    .map(|leased| pooled(leased, true))
                    .ok_or(error);
            }
            Err(error) => return Err(error),
        };
        let usage = Usage::new();
        let sender = Box::pin(connect::http2(
            stream,
            peer.authority,
            count,
            Arc::clone(&usage),
            self.shared.ping,
        ))
        .await?;
        drop(opening);
        let (leased, surplus) = shared.add(sender, usage);
        if surplus {
            self.shared.keep_sweeping();
        }
        Ok(pooled(leased, false))
    }

    /// Opens a connection within the limits.
    async fn open(
        &self,
        key: K,
        peer: &Peer<'_>,
    ) -> Result<(Stream, ConnectionCount, Arc<()>), ConnectError> {
        let Peer {
            authority,
            socket,
            bounds,
            mesh,
        } = *peer;
        let reached = |(what, max)| ConnectError::Bound {
            authority: authority.to_owned(),
            what,
            max,
        };
        let (count, opening) = self.shared.reserve(key, bounds).map_err(reached)?;
        let settings = self.settings();
        let timeout = bounds.connect_timeout.unwrap_or(settings.connect_timeout);
        let mesh = mesh.map(|(dialer, service)| dialer.for_service(service));
        let stream = connect::open(
            mesh.as_ref().unwrap_or(&settings.dialer),
            authority,
            socket,
            timeout,
        )
        .await?;
        Ok((stream, count, opening))
    }

    fn http1(
        &self,
        key: K,
        sender: Http1Sender<B>,
        keep_alive: Option<Duration>,
        reused: bool,
    ) -> PooledConnection<K, B> {
        PooledConnection {
            sender: Sender::Http1 {
                sender,
                key,
                pool: Arc::clone(&self.shared),
                keep_alive,
            },
            reused,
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
