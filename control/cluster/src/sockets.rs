//! The sockets between nodes. A simulation supplies its own instead of those of the system.

use std::io;
use std::net::SocketAddr;

use callboard_consensus::transport::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tracing::debug;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Opens connections.
pub trait Dialer: Send + Sync {
    /// Connects; the caller limits the time.
    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>>;
}

/// Accepts connections.
pub trait Listener: Send + Sync {
    /// The port; 0 if it is unknown.
    fn port(&self) -> u16;
    /// The next connection and its origin. Dropping the future loses none.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>>;
}

/// Sends and receives datagrams.
pub trait Datagrams: Send + Sync {
    /// Sends a datagram, and returns its length.
    fn send_to<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>>;
    /// The length and the origin of the next datagram. Dropping the future loses none.
    fn recv_from<'a>(&'a self, into: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
}

/// Connects over TCP.
pub struct TcpDialer;

impl Dialer for TcpDialer {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move { TcpStream::connect(to).await.map(without_delay) })
    }
}

impl Listener for TcpListener {
    fn port(&self) -> u16 {
        self.local_addr().map_or(0, |address| address.port())
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async { TcpListener::accept(self).await.map(|(stream, from)| (without_delay(stream), from)) })
    }
}

impl Datagrams for UdpSocket {
    fn send_to<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<usize>> {
        Box::pin(UdpSocket::send_to(self, datagram, to))
    }

    fn recv_from<'a>(&'a self, into: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(UdpSocket::recv_from(self, into))
    }
}

fn without_delay(stream: TcpStream) -> Box<dyn Stream> {
    if let Err(error) = stream.set_nodelay(true) {
        debug!(error = &error as &dyn std::error::Error, "setting TCP_NODELAY failed");
    }
    Box::new(stream)
}
