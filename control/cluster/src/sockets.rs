//! The sockets between nodes. A simulation supplies its own instead of those of the system.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use callboard_consensus::transport::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tracing::debug;

use crate::descriptors::{Descriptor, Purpose};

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
    fn send_to<'a>(
        &'a self,
        datagram: &'a [u8],
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<usize>>;
    /// The length and the origin of the next datagram. Dropping the future loses none.
    fn recv_from<'a>(
        &'a self,
        into: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
}

/// Connects over TCP.
pub struct TcpDialer;

impl Dialer for TcpDialer {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let descriptor = Descriptor::take(Purpose::ToNode)?;
            let stream = without_delay(TcpStream::connect(to).await?);
            Ok(Box::new(Counted {
                stream,
                _descriptor: descriptor,
            }) as Box<dyn Stream>)
        })
    }
}

impl Listener for TcpListener {
    fn port(&self) -> u16 {
        self.local_addr().map_or(0, |address| address.port())
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async {
            TcpListener::accept(self)
                .await
                .map(|(stream, from)| (without_delay(stream), from))
        })
    }
}

impl Datagrams for UdpSocket {
    fn send_to<'a>(
        &'a self,
        datagram: &'a [u8],
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<usize>> {
        Box::pin(UdpSocket::send_to(self, datagram, to))
    }

    fn recv_from<'a>(
        &'a self,
        into: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(UdpSocket::recv_from(self, into))
    }
}

/// A connection that counts against the limit on open files.
struct Counted {
    stream: Box<dyn Stream>,
    _descriptor: Descriptor,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

fn without_delay(stream: TcpStream) -> Box<dyn Stream> {
    if let Err(error) = stream.set_nodelay(true) {
        debug!(
            error = &error as &dyn std::error::Error,
            "setting TCP_NODELAY failed"
        );
    }
    Box::new(stream)
}
