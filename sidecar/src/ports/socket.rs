//! The socket of a client or an instance, and the listener for clients: TCP or Unix.
//!
//! A [`Socket`] is read and written through a shared reference, so that both directions of a raw
//! connection need no lock and no split.

use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::config::ListenAddress;

/// A connected socket.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Socket {
    /// Returns the address at which a TCP connection has arrived.
    pub(crate) fn local_address(&self) -> io::Result<Option<SocketAddr>> {
        match self {
            Socket::Tcp(socket) => socket.local_addr().map(Some),
            Socket::Unix(_) => Ok(None),
        }
    }

    /// Waits until there may be something to read.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Socket::Tcp(socket) => socket.readable().await,
            Socket::Unix(socket) => socket.readable().await,
        }
    }

    /// Waits until the peer has sent a byte or closed its side, and leaves the byte unread.
    /// [`Socket::readable`] cannot tell that, because tokio assumes it of every accepted socket.
    pub(crate) async fn until_peer_speaks(&self) -> io::Result<()> {
        let peek = |socket: SockRef<'_>| socket.peek(&mut [MaybeUninit::uninit()]);
        let peeked = match self {
            Socket::Tcp(socket) => {
                socket
                    .async_io(Interest::READABLE, || peek(socket.into()))
                    .await
            }
            Socket::Unix(socket) => {
                socket
                    .async_io(Interest::READABLE, || peek(socket.into()))
                    .await
            }
        };
        peeked.map(drop)
    }

    /// Reads the available bytes without waiting.
    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(socket) => socket.try_read(buffer),
            Socket::Unix(socket) => socket.try_read(buffer),
        }
    }

    /// Writes as many bytes as possible without waiting.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(socket) => socket.try_write(bytes),
            Socket::Unix(socket) => socket.try_write(bytes),
        }
    }

    /// Writes everything.
    pub(crate) async fn write_all(&self, mut rest: &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            match self {
                Socket::Tcp(socket) => socket.writable().await?,
                Socket::Unix(socket) => socket.writable().await?,
            }
            match self.try_write(rest) {
                Ok(written) => rest = &rest[written..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Shuts down writing; reading remains possible.
    pub(crate) fn end_writing(&self) -> io::Result<()> {
        match self {
            Socket::Tcp(socket) => SockRef::from(socket).shutdown(Shutdown::Write),
            Socket::Unix(socket) => SockRef::from(socket).shutdown(Shutdown::Write),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(socket) => Pin::new(socket).poll_read(cx, buf),
            Socket::Unix(socket) => Pin::new(socket).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(socket) => Pin::new(socket).poll_write(cx, bytes),
            Socket::Unix(socket) => Pin::new(socket).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
            Socket::Unix(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Sockets have no buffer of their own.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Socket::Unix(socket) => Pin::new(socket).poll_shutdown(cx),
        }
    }
}

/// A listening socket, before a worker accepts on it.
#[derive(Debug)]
pub(crate) struct BoundSocket {
    listener: BoundListener,
    /// Whether the service manager holds the socket as well: connections that this process does
    /// not accept wait for the next one.
    pub(crate) is_shared: bool,
}

#[derive(Debug)]
enum BoundListener {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

impl BoundSocket {
    /// Takes a listening TCP socket.
    pub(crate) fn tcp(listener: std::net::TcpListener, is_shared: bool) -> BoundSocket {
        BoundSocket {
            listener: BoundListener::Tcp(listener),
            is_shared,
        }
    }

    /// Takes a listening Unix socket.
    pub(crate) fn unix(listener: std::os::unix::net::UnixListener, is_shared: bool) -> BoundSocket {
        BoundSocket {
            listener: BoundListener::Unix(listener),
            is_shared,
        }
    }

    /// Returns a second handle to the same socket.
    pub(crate) fn try_clone(&self) -> io::Result<BoundSocket> {
        let listener = match &self.listener {
            BoundListener::Tcp(listener) => BoundListener::Tcp(listener.try_clone()?),
            BoundListener::Unix(listener) => BoundListener::Unix(listener.try_clone()?),
        };
        Ok(BoundSocket {
            listener,
            is_shared: self.is_shared,
        })
    }

    /// Returns the address on which it listens.
    pub(crate) fn address(&self) -> io::Result<ListenAddress> {
        match &self.listener {
            BoundListener::Tcp(listener) => listener.local_addr().map(ListenAddress::Tcp),
            BoundListener::Unix(listener) => {
                let address = listener.local_addr()?;
                let path = address
                    .as_pathname()
                    .ok_or(io::ErrorKind::AddrNotAvailable)?;
                Ok(ListenAddress::Unix(path.to_owned()))
            }
        }
    }
}

impl AsFd for BoundSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.listener {
            BoundListener::Tcp(listener) => listener.as_fd(),
            BoundListener::Unix(listener) => listener.as_fd(),
        }
    }
}

/// An address on which a worker accepts.
#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// Registers a bound address with the runtime of the calling worker.
    pub(crate) fn open(bound: BoundSocket) -> io::Result<Listener> {
        match bound.listener {
            BoundListener::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener).map(Listener::Tcp)
            }
            BoundListener::Unix(listener) => {
                listener.set_nonblocking(true)?;
                UnixListener::from_std(listener).map(Listener::Unix)
            }
        }
    }

    /// Accepts a client. One on a Unix socket has the loopback address.
    pub(crate) async fn accept(&self) -> io::Result<(Socket, IpAddr)> {
        match self {
            Listener::Tcp(listener) => {
                let (socket, address) = listener.accept().await?;
                // Small responses would otherwise wait for acknowledgements. A socket that refuses
                // the option is already closing.
                let _ = socket.set_nodelay(true);
                Ok((Socket::Tcp(socket), address.ip()))
            }
            Listener::Unix(listener) => {
                let (socket, _) = listener.accept().await?;
                Ok((Socket::Unix(socket), Ipv4Addr::LOCALHOST.into()))
            }
        }
    }
}
