//! Takes the socket out of a connection that has switched protocols, so that its bytes can be
//! copied without HTTP in between.

use std::pin::Pin;

use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::dialer::Stream;

/// Both directions of a connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

/// The connection to an endpoint after it has switched protocols.
pub enum UpgradedStream {
    /// A plain socket, and the bytes of the new protocol that were read from it already.
    Tcp(TcpStream, Bytes),
    /// Any other connection, such as one with TLS.
    Other(Pin<Box<dyn Duplex>>),
}

impl std::fmt::Debug for UpgradedStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Tcp(..) => "Tcp",
            Self::Other(_) => "Other",
        })
    }
}

impl From<Upgraded> for UpgradedStream {
    fn from(upgraded: Upgraded) -> Self {
        match upgraded.downcast::<TokioIo<Stream>>() {
            Ok(parts) => Self::of(parts.io.into_inner(), parts.read_buf),
            Err(upgraded) => Self::Other(Box::pin(TokioIo::new(upgraded))),
        }
    }
}

impl UpgradedStream {
    fn of(stream: Stream, ahead: Bytes) -> Self {
        match stream {
            Stream::Tcp(socket) => Self::Tcp(socket, ahead),
            other => {
                let (reader, writer) = tokio::io::split(other);
                let reader = tokio::io::AsyncReadExt::chain(std::io::Cursor::new(ahead), reader);
                Self::Other(Box::pin(tokio::io::join(reader, writer)))
            }
        }
    }
}
