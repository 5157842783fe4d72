//! One side of a tunnel: a plain socket, or any other stream, such as one with TLS or one of
//! HTTP/2.

use std::time::Duration;

use bytes::Bytes;
use callboard::internal::net::{KEEPALIVE_IDLE, Stream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::clients::client_io::{ClientIo, ClientStream};
use crate::ports::socket::Socket;

/// The time between unanswered keepalive probes. Linux gives up after nine.
const PROBE_EVERY: Duration = Duration::from_secs(10);

/// A connection, and the bytes that were read from it already.
pub(crate) struct Link {
    pub(super) transport: Transport,
    pub(super) buffered: Bytes,
}

pub(super) enum Transport {
    Plain(Socket),
    Layered(Box<dyn Duplex>),
}

/// Both directions of a connection.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns the TCP connection that carries only this stream, if there is one.
    fn socket(&self) -> Option<&TcpStream>;
}

impl Duplex for Socket {
    fn socket(&self) -> Option<&TcpStream> {
        match self {
            Socket::Tcp(socket) => Some(socket),
            Socket::Unix(_) => None,
        }
    }
}

impl Duplex for Stream {
    fn socket(&self) -> Option<&TcpStream> {
        match self {
            Stream::Tcp(socket) => Some(socket),
            Stream::Tls(stream) => Some(stream.get_ref().0),
            Stream::Unix(_) | Stream::Memory(_) => None,
        }
    }
}

impl Duplex for callboard::mesh::MeshStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.tcp())
    }
}

impl Duplex for TlsStream<TcpStream> {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.get_ref().0)
    }
}

impl Duplex for TokioIo<Upgraded> {
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Link {
    /// Takes a connection that a port has accepted.
    pub(crate) fn accepted(stream: ClientStream, buffered: Bytes) -> Link {
        let transport = match stream {
            ClientStream::Plain(socket) => Transport::Plain(socket),
            ClientStream::Mesh(stream) => Transport::Layered(Box::new(stream)),
            ClientStream::Tls(stream) => Transport::Layered(stream),
        };
        Link {
            transport,
            buffered,
        }
    }

    /// Takes a connection that the SDK has opened.
    pub(crate) fn opened(stream: Stream, buffered: Bytes) -> Link {
        let transport = match stream {
            Stream::Tcp(socket) => Transport::Plain(Socket::Tcp(socket)),
            Stream::Unix(socket) => Transport::Plain(Socket::Unix(socket)),
            other => Transport::Layered(Box::new(other)),
        };
        Link {
            transport,
            buffered,
        }
    }

    /// Takes a connection of either side that has switched protocols. It is unwrapped where
    /// possible, because plain sockets are copied without buffers of their own.
    pub(crate) fn upgraded(upgraded: Upgraded) -> Link {
        let upgraded = match upgraded.downcast::<ClientIo>() {
            Ok(parts) => {
                let (stream, buffered) = parts.io.into_stream(parts.read_buf);
                return Link::accepted(stream, buffered);
            }
            Err(other) => other,
        };

        match upgraded.downcast::<TokioIo<Stream>>() {
            Ok(parts) => Link::opened(parts.io.into_inner(), parts.read_buf),
            // A stream of an HTTP/2 connection.
            Err(other) => Link {
                transport: Transport::Layered(Box::new(TokioIo::new(other))),
                buffered: Bytes::new(),
            },
        }
    }

    pub(super) fn stream(&mut self) -> &mut dyn Duplex {
        match &mut self.transport {
            Transport::Plain(socket) => socket,
            Transport::Layered(stream) => &mut **stream,
        }
    }

    /// Sends TCP keepalive probes after an idle time; none if that is zero.
    pub(super) fn keep_alive(&mut self, idle: Duration) {
        if idle.is_zero() {
            return;
        }

        let probes = TcpKeepalive::new()
            .with_time(idle)
            .with_interval(idle.min(PROBE_EVERY));
        if let Some(socket) = self.stream().socket()
            && let Err(error) = SockRef::from(socket).set_tcp_keepalive(&probes)
        {
            tracing::warn!(%error, "could not enable TCP keepalive; continuing without it");
        }
    }

    /// For a connection of the SDK, which probes it already to find a lost host: probes sooner if
    /// `idle` is shorter, and not at all if that is zero.
    pub(super) fn adjust_keep_alive(&mut self, idle: Duration) {
        let Some(socket) = self.stream().socket().filter(|_| idle < KEEPALIVE_IDLE) else {
            return;
        };

        let socket = SockRef::from(socket);
        let adjusted = if idle.is_zero() {
            socket.set_keepalive(false)
        } else {
            socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle))
        };
        if let Err(error) = adjusted {
            tracing::warn!(%error, "could not change TCP keepalive; continuing with the default");
        }
    }

    /// Makes closing send a reset, so that it does not look like the end of the data. Only TCP has
    /// a reset.
    pub(super) fn reset_on_close(&mut self) {
        if let Some(socket) = self.stream().socket() {
            // Fails only for a socket that is closed already.
            let _ = socket.set_zero_linger();
        }
    }
}
