//! How connections are opened: TCP with or without TLS, Unix sockets, or in-memory pipes.
//!
//! In-memory pipes let tests run whole clients without sockets, on tokio's paused clock.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use super::address::UNIX;
use super::knock::{knock, knock_by_name};
use super::small_write::poll_write_joined;
#[cfg(feature = "tls")]
use super::tls::{Tls, has_mesh_peer};
#[cfg(feature = "tls")]
use crate::error::explain_tls;
use crate::system;

/// Capacity of a pipe in each direction, in bytes.
const PIPE_BYTES: usize = 64 * 1024;
/// How long a connection is quiet before its first keepalive probe.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// The time between probes that are not acknowledged.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a connection of HTTP outlasts the last packet from its host.
pub(super) const HTTP_SILENCE_MAX: Duration = Duration::from_secs(30);
/// The same for any other protocol, whose session a client cannot simply resume.
pub(crate) const TCP_SILENCE_MAX: Duration = Duration::from_secs(150);

/// How connections are opened.
#[derive(Debug, Clone, Default)]
pub enum Dialer {
    /// TCP, or a Unix socket if the address is one.
    #[default]
    Tcp,
    /// TCP with TLS.
    #[cfg(feature = "tls")]
    Tls(Tls),
    /// Pipes to a listener in this process, regardless of the address.
    Memory(Memory),
}

/// Opens pipes to a [`MemoryListener`]; clones reach the same one.
#[derive(Debug, Clone)]
pub struct Memory(mpsc::Sender<(String, DuplexStream)>);

/// Accepts in-memory connections. When it is dropped, connections are refused.
#[derive(Debug)]
pub struct MemoryListener(mpsc::Receiver<(String, DuplexStream)>);

/// Builds an in-memory listener and the dialer for it.
#[must_use]
pub fn memory() -> (Memory, MemoryListener) {
    let (sender, receiver) = mpsc::channel(128);
    (Memory(sender), MemoryListener(receiver))
}

impl MemoryListener {
    /// Returns the next connection with the dialed `host:port`; none when every [`Memory`] is
    /// dropped.
    pub async fn accept(&mut self) -> Option<(String, DuplexStream)> {
        self.0.recv().await
    }
}

impl Dialer {
    /// Returns whether connections leave the process.
    pub(crate) fn is_network(&self) -> bool {
        !matches!(self, Dialer::Memory(_))
    }

    /// Returns whether connections use the mesh's mutual TLS.
    pub(crate) fn is_mesh(&self) -> bool {
        match self {
            #[cfg(feature = "tls")]
            Dialer::Tls(tls) => tls.is_mesh(),
            Dialer::Tcp | Dialer::Memory(_) => false,
        }
    }

    /// Prepares the dialer for connections that speak HTTP/2.
    pub(crate) fn offer_http2(&mut self) {
        match self {
            #[cfg(feature = "tls")]
            Dialer::Tls(tls) => tls.offer_http2(),
            Dialer::Tcp | Dialer::Memory(_) => {}
        }
    }

    /// Returns the host of a request to `authority` if it is sent by HTTPS: with TLS, outside the
    /// mesh.
    pub(crate) fn https_host(&self, authority: &str) -> Option<String> {
        match (self, authority) {
            #[cfg(feature = "tls")]
            (Dialer::Tls(tls), _) if !tls.is_mesh() => Some(tls.host_for(authority)),
            _ => None,
        }
    }

    /// Returns whether a connection could be opened in time.
    pub(crate) async fn accepts(
        &self,
        authority: &str,
        socket: Option<SocketAddr>,
        timeout: Duration,
    ) -> bool {
        let knocked = tokio::time::timeout(timeout, self.knock(authority, socket)).await;
        matches!(knocked, Ok(Ok(())))
    }

    /// Succeeds if a connection could be opened. Over plain TCP, the server gets none.
    pub(crate) async fn knock(
        &self,
        authority: &str,
        socket: Option<SocketAddr>,
    ) -> io::Result<()> {
        match (self, socket) {
            (Dialer::Tcp, Some(socket)) => knock(socket).await,
            (Dialer::Tcp, None) if !authority.starts_with(UNIX) => knock_by_name(authority).await,
            _ => self.dial(authority, socket).await.map(drop),
        }
    }

    /// Returns the dialer for another service, to which rules lead calls: with TLS, it expects the
    /// certificate of that service.
    pub(crate) fn for_service(&self, service: &str) -> Self {
        match self {
            #[cfg(feature = "tls")]
            Dialer::Tls(tls) => Dialer::Tls(tls.for_service(service)),
            other => {
                // Unused without the feature `tls`.
                let _ = service;
                other.clone()
            }
        }
    }

    /// Opens a connection. With `socket`, the host of `authority` is not resolved.
    pub(super) async fn dial(
        &self,
        authority: &str,
        socket: Option<SocketAddr>,
    ) -> io::Result<Stream> {
        match self {
            Dialer::Tcp => {
                if let Some(path) = authority.strip_prefix(UNIX) {
                    return unix(path).await;
                }
                tcp(authority, socket).await.map(Stream::Tcp)
            }
            #[cfg(feature = "tls")]
            Dialer::Tls(tls) => {
                let stream = tcp(authority, socket).await?;
                let stream = tls.wrap(stream, authority).await?;
                Ok(Stream::Tls(Box::new(stream)))
            }
            Dialer::Memory(memory) => {
                let (client_end, server_end) = tokio::io::duplex(PIPE_BYTES);
                match memory.0.send((authority.to_owned(), server_end)).await {
                    Ok(()) => Ok(Stream::Memory(client_end)),
                    Err(_listener_dropped) => Err(io::ErrorKind::ConnectionRefused.into()),
                }
            }
        }
    }
}

async fn tcp(authority: &str, socket: Option<SocketAddr>) -> io::Result<TcpStream> {
    let stream = match socket {
        Some(socket) => TcpStream::connect(socket).await,
        // Tries all addresses of the name in turn.
        None => TcpStream::connect(authority).await,
    }?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(unix)]
async fn unix(path: &str) -> io::Result<Stream> {
    UnixStream::connect(path).await.map(Stream::Unix)
}

#[cfg(windows)]
async fn unix(path: &str) -> io::Result<Stream> {
    let reason = format!("the Unix socket {path} is not supported on Windows; use a TCP address");
    Err(io::Error::new(io::ErrorKind::Unsupported, reason))
}

/// An open connection.
#[derive(Debug)]
pub enum Stream {
    /// TCP.
    Tcp(TcpStream),
    /// A Unix socket.
    #[cfg(unix)]
    Unix(UnixStream),
    /// A pipe within this process.
    Memory(DuplexStream),
    /// TCP with TLS.
    #[cfg(feature = "tls")]
    Tls(Box<tokio_rustls::client::TlsStream<TcpStream>>),
}

trait Io: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl Stream {
    /// Has the system probe the connection while it is quiet, and end it when its host has not
    /// responded for `silence_max`.
    pub(crate) fn keep_alive(&self, silence_max: Duration) {
        let probing = silence_max.saturating_sub(KEEPALIVE_IDLE);
        let probes = TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(probing.div_duration_f32(KEEPALIVE_INTERVAL) as u32);

        // The connection works without it.
        if let Some(socket) = self.tcp_socket()
            && let Err(error) = socket.set_tcp_keepalive(&probes)
        {
            tracing::debug!(%error, "could not enable TCP keepalive; continuing without it");
        }
    }

    /// As [`Self::keep_alive`] for HTTP, and also while data is not acknowledged. Only for protocols
    /// whose peer always reads, because a full receive window counts as silence.
    pub(super) fn detect_dead_host(&self) -> io::Result<()> {
        self.keep_alive(HTTP_SILENCE_MAX);
        match self.tcp_socket() {
            Some(socket) => system::set_user_timeout(&socket, HTTP_SILENCE_MAX),
            None => Ok(()),
        }
    }

    fn tcp_socket(&self) -> Option<SockRef<'_>> {
        match self {
            Stream::Tcp(stream) => Some(SockRef::from(stream)),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => Some(SockRef::from(stream.get_ref().0)),
            #[cfg(unix)]
            Stream::Unix(_) => None,
            Stream::Memory(_) => None,
        }
    }

    fn io(self: Pin<&mut Self>) -> Pin<&mut dyn Io> {
        match self.get_mut() {
            Stream::Tcp(stream) => Pin::new(stream),
            #[cfg(unix)]
            Stream::Unix(stream) => Pin::new(stream),
            Stream::Memory(stream) => Pin::new(stream),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => Pin::new(stream),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.as_mut().io().poll_read(cx, buf) {
            // Many servers close TCP without ending TLS, also after a body that only this ends. A
            // body with a length or with chunks still shows that it is incomplete.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Poll::Ready(Ok(()))
            }
            // With TLS 1.3, the server refuses a certificate after the client's handshake has ended.
            #[cfg(feature = "tls")]
            Poll::Ready(Err(error)) => {
                let is_mesh = matches!(&*self, Stream::Tls(stream) if has_mesh_peer(stream));
                Poll::Ready(Err(explain_tls(error, is_mesh)))
            }
            polled => polled,
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_write_joined(self.io(), cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Stream::Tcp(stream) => stream.is_write_vectored(),
            #[cfg(unix)]
            Stream::Unix(stream) => stream.is_write_vectored(),
            Stream::Memory(stream) => stream.is_write_vectored(),
            #[cfg(feature = "tls")]
            Stream::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(cx)
    }
}
