//! Follows the upgraded connections of a server, such as WebSockets, so that a drain waits for them.
//!
//! hyper hands such a connection to the application and forgets it. So the listener wraps each
//! socket, and sees it close.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};

use axum::serve::Listener;
use http::{Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use crate::registration::QUIET_AFTER;

/// The upgraded connections of one server. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Upgrades(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// By the address of their clients.
    open: watch::Sender<HashSet<SocketAddr>>,
    /// Whether the drain waits for one of them to carry data.
    is_watched: AtomicBool,
}

impl Upgrades {
    /// Notes the connection of a client if a response upgrades it. HTTP/2 upgrades a stream by
    /// `CONNECT`.
    pub(super) fn note(&self, client: SocketAddr, method: &Method, status: StatusCode) {
        let is_tunnel = method == Method::CONNECT && status.is_success();
        if status == StatusCode::SWITCHING_PROTOCOLS || is_tunnel {
            self.0.open.send_if_modified(|open| open.insert(client));
        }
    }

    /// Returns the number of those that are open.
    pub(super) fn count(&self) -> usize {
        self.0.open.borrow().len()
    }

    /// Waits until all are closed, or none has carried data for a while.
    pub(super) async fn closed_or_quiet(&self) {
        let mut open = self.0.open.subscribe();
        loop {
            self.0.is_watched.store(true, Relaxed);
            let closed = tokio::time::timeout(QUIET_AFTER, open.wait_for(HashSet::is_empty));
            if closed.await.is_ok() || self.0.is_watched.load(Relaxed) {
                return;
            }
        }
    }

    /// Wraps a listener, so that the end of its connections is seen.
    pub(super) fn follow<L>(&self, listener: L) -> FollowedListener<L> {
        FollowedListener {
            listener,
            upgrades: self.clone(),
        }
    }
}

/// A listener whose connections tell [`Upgrades`] when they carry data, and when they end.
pub(super) struct FollowedListener<L> {
    listener: L,
    upgrades: Upgrades,
}

/// A connection of a [`FollowedListener`].
pub(super) struct Followed<S> {
    pub(super) stream: S,
    client: SocketAddr,
    upgrades: Upgrades,
}

impl<L: Listener<Addr = SocketAddr>> Listener for FollowedListener<L> {
    type Io = Followed<L::Io>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        let (stream, client) = self.listener.accept().await;
        let followed = Followed {
            stream,
            client,
            upgrades: self.upgrades.clone(),
        };
        (followed, client)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl<S> Followed<S> {
    #[inline]
    fn note_progress<T>(&self, polled: Poll<T>) -> Poll<T> {
        // All threads share the list, so it is read only in a drain.
        let Shared { open, is_watched } = &*self.upgrades.0;
        if polled.is_ready() && is_watched.load(Relaxed) && open.borrow().contains(&self.client) {
            is_watched.store(false, Relaxed);
        }
        polled
    }
}

impl<S> Drop for Followed<S> {
    fn drop(&mut self) {
        let open = &self.upgrades.0.open;
        open.send_if_modified(|open| open.remove(&self.client));
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Followed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.note_progress(polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Followed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_progress(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.note_progress(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
