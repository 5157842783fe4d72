//! A connection from another service of the mesh.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

use super::caller::Caller;

/// An accepted connection, whose caller is authenticated. Reads and writes fail with
/// [`PermissionDenied`](io::ErrorKind::PermissionDenied) once a changed intention denies what was
/// admitted on it.
#[derive(Debug)]
pub struct MeshStream {
    stream: Box<TlsStream<TcpStream>>,
    caller: Caller,
    // One for each direction, because two tasks may wait.
    read_denied: Denied,
    write_denied: Denied,
    _closed: DropGuard,
}

type Denied = Pin<Box<WaitForCancellationFutureOwned>>;

fn fail_if_denied(denied: &mut Denied, cx: &mut Context<'_>) -> io::Result<()> {
    match denied.as_mut().poll(cx) {
        Poll::Pending => Ok(()),
        Poll::Ready(()) => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "the intentions no longer allow the call",
        )),
    }
}

impl MeshStream {
    pub(super) fn new(
        stream: TlsStream<TcpStream>,
        caller: Caller,
        closed: CancellationToken,
    ) -> Self {
        Self {
            stream: Box::new(stream),
            caller,
            read_denied: Box::pin(closed.clone().cancelled_owned()),
            write_denied: Box::pin(closed.clone().cancelled_owned()),
            _closed: closed.drop_guard(),
        }
    }

    /// Returns the name of the calling service.
    #[must_use]
    pub fn caller(&self) -> &str {
        self.caller.service()
    }

    /// Returns the calling service, which also [admits](Caller::admit) the requests of this
    /// connection.
    #[must_use]
    pub fn peer(&self) -> &Caller {
        &self.caller
    }

    /// Returns the TCP connection, for its addresses and socket options.
    #[must_use]
    pub fn tcp(&self) -> &TcpStream {
        self.stream.get_ref().0
    }
}

impl AsyncRead for MeshStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        fail_if_denied(&mut self.read_denied, cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for MeshStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        fail_if_denied(&mut self.write_denied, cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        fail_if_denied(&mut self.write_denied, cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        fail_if_denied(&mut self.write_denied, cx)?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
