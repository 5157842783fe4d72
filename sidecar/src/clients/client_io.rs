//! The socket of a client, with the bytes that were read to detect the protocol: HTTP/1.1, or
//! HTTP/2 with prior knowledge.
//!
//! Also writes the 1xx responses that hyper cannot send (`interim`), and notices a client that
//! leaves (`half_close`). Used by `listeners`.

use std::io;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use callboard::internal::net::poll_write_joined;
use callboard::mesh::{Caller, MeshStream};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::connection::ConnectionState;
use super::half_close::HalfClosed;
use crate::ports::socket::Socket;

/// The first bytes of an HTTP/2 client with prior knowledge (RFC 9113 section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The maximum length of a method; a longer first word is not HTTP.
const METHOD_MAX: usize = 256;

/// The protocol of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientProtocol {
    Http1,
    Http2,
    /// Not HTTP.
    Other,
}

/// The connection of a client.
pub(crate) enum ClientStream {
    /// A socket without TLS.
    Plain(Socket),
    /// A connection from another service, with mutual TLS.
    Mesh(MeshStream),
    /// A connection from outside, with TLS.
    Tls(Box<TlsStream<TcpStream>>),
}

impl ClientStream {
    /// Returns the calling service, if its certificate was verified.
    pub(crate) fn caller(&self) -> Option<&Caller> {
        match self {
            ClientStream::Plain(_) | ClientStream::Tls(_) => None,
            ClientStream::Mesh(stream) => Some(stream.peer()),
        }
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut dyn Duplex> {
        match self.get_mut() {
            ClientStream::Plain(socket) => Pin::new(socket),
            ClientStream::Mesh(stream) => Pin::new(stream),
            ClientStream::Tls(stream) => Pin::new(&mut **stream),
        }
    }
}

trait Duplex: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

impl AsyncRead for ClientStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream().poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write(cx, bytes)
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_write_joined(self.stream(), cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        matches!(self, ClientStream::Plain(_))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(cx)
    }
}

/// A client's socket.
pub(crate) struct ClientIo {
    buffered: Bytes,
    socket: TokioIo<ClientStream>,
    state: Arc<ConnectionState>,
    /// The 1xx responses that are being written.
    interim: Bytes,
    /// Whether hyper has no bytes of an earlier response left to write.
    flushed: bool,
    half_closed: Option<HalfClosed>,
    /// With HTTP/2, hyper always reads, and so notices a client that leaves.
    is_http2: bool,
    /// Whether a close of the socket sends a reset.
    resets: bool,
}

impl ClientIo {
    /// Waits for the first bytes and detects the protocol; `None` when the client closed before
    /// sending any.
    pub(crate) async fn detect(
        mut socket: ClientStream,
        state: Arc<ConnectionState>,
    ) -> io::Result<Option<(ClientProtocol, ClientIo)>> {
        let mut buffered = BytesMut::with_capacity(1_024);
        let protocol = loop {
            if socket.read_buf(&mut buffered).await? == 0 {
                return Ok(None);
            }
            state.received();
            if let Some(protocol) = detect_protocol(&buffered) {
                break protocol;
            }
        };

        let socket = TokioIo::new(socket);
        let io = ClientIo {
            buffered: buffered.freeze(),
            socket,
            state,
            interim: Bytes::new(),
            flushed: true,
            half_closed: None,
            is_http2: protocol == ClientProtocol::Http2,
            resets: false,
        };
        Ok(Some((protocol, io)))
    }

    /// Records reads and writes in another state from now on.
    pub(crate) fn report_to(&mut self, state: Arc<ConnectionState>) {
        self.state = state;
    }

    /// Returns the connection after HTTP has ended on it, and the bytes that were read but not
    /// used: first `ahead`, which hyper has read, and then those that are buffered here.
    pub(crate) fn into_stream(mut self, ahead: Bytes) -> (ClientStream, Bytes) {
        self.put_back(ahead);
        (self.socket.into_inner(), self.buffered)
    }

    /// Takes back the bytes that hyper has read but not used.
    pub(crate) fn put_back(&mut self, ahead: Bytes) {
        // An empty slice would keep hyper's buffer.
        if !ahead.is_empty() {
            self.buffered = [ahead, mem::take(&mut self.buffered)].concat().into();
        }
    }

    /// Waits for the next bytes of the client, without a buffer. Returns false at the end of its
    /// stream.
    pub(crate) fn poll_bytes(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if !self.buffered.is_empty() {
            return Poll::Ready(Ok(true));
        }

        let mut bytes = [0; 64];
        let mut read = ReadBuf::new(&mut bytes);
        ready!(Pin::new(self.socket.inner_mut()).poll_read(cx, &mut read))?;
        self.buffered = Bytes::copy_from_slice(read.filled());
        self.state.received();
        Poll::Ready(Ok(!self.buffered.is_empty()))
    }

    /// Writes 1xx responses, if there are any and nothing has to be written before them.
    #[inline]
    fn poll_interim(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.interim.is_empty() {
            let Some(interim) = self.state.interim.take() else {
                return Poll::Ready(Ok(()));
            };
            // hyper's unwritten bytes may hold both the rest of an earlier response and the final
            // one. There is no known place between them, so the 1xx responses are dropped.
            if !self.flushed {
                return Poll::Ready(Ok(()));
            }
            self.interim = interim;
        }

        while !self.interim.is_empty() {
            let written = match self.sent_ahead(self.interim.len()) {
                Some(sent) => sent,
                None => ready!(Pin::new(&mut self.socket).poll_write(cx, &self.interim))?,
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.interim.advance(written);
        }
        Poll::Ready(Ok(()))
    }

    /// Fails when a client that waits for its response has left. hyper does not read during that
    /// time.
    fn poll_left(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_responding = self.state.is_responding();

        // Only a read shows the end of the client's stream.
        if self.half_closed.is_none() && self.buffered.is_empty() {
            if ready!(self.poll_bytes(cx))? {
                // The next request has begun.
                cx.waker().wake_by_ref();
            } else {
                self.half_closed = Some(HalfClosed::new(is_responding));
            }
        }

        let Some(half_closed) = &mut self.half_closed else {
            return Poll::Pending;
        };
        half_closed.poll_left(cx, Pin::new(&mut self.socket), is_responding)
    }

    /// Returns how many of the next `length` bytes the client has already, if any.
    #[inline]
    fn sent_ahead(&mut self, length: usize) -> Option<usize> {
        self.half_closed.as_mut()?.skip(length)
    }

    /// Records whether the write to the client was blocked.
    #[inline]
    fn wrote(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.flushed = false;
        self.state.record_write(written.is_ready());
        written
    }

    /// A client of HTTP/1.0 takes an orderly close for the end of a response without a length. So
    /// until that is whole, any close is a reset, also the one at the death of this process.
    #[inline]
    fn reset_if_unframed(&mut self) -> io::Result<()> {
        if self.resets == self.state.is_unframed() {
            return Ok(());
        }

        self.resets = !self.resets;
        let socket = match self.socket.inner() {
            ClientStream::Plain(Socket::Tcp(socket)) => socket,
            ClientStream::Plain(Socket::Unix(_)) => return Ok(()),
            ClientStream::Mesh(stream) => stream.tcp(),
            ClientStream::Tls(stream) => stream.get_ref().0,
        };
        SockRef::from(socket).set_linger(self.resets.then_some(Duration::ZERO))
    }
}

/// Detects the protocol of a new connection from the first bytes that the client has sent. Returns
/// `None` if more bytes are needed to decide.
fn detect_protocol(bytes: &[u8]) -> Option<ClientProtocol> {
    if bytes.starts_with(HTTP2_PREFACE) {
        return Some(ClientProtocol::Http2);
    }
    if HTTP2_PREFACE.starts_with(bytes) {
        return None;
    }

    // Servers ignore empty lines before a request (RFC 9112 section 2.2).
    let line_breaks = bytes
        .iter()
        .take_while(|byte| matches!(byte, b'\r' | b'\n'));
    let request = &bytes[line_breaks.count()..];

    // HTTP/1 begins with a method and a space.
    let method_length = request.iter().take_while(|byte| is_token(**byte)).count();
    match request.get(method_length) {
        None if bytes.len() < METHOD_MAX => return None,
        Some(b' ') if method_length > 0 => {}
        _ => return Some(ClientProtocol::Other),
    }

    // Text protocols such as memcached's also begin with a word and a space, but their first line
    // has no HTTP version. If that line is still incomplete, assume HTTP/1.
    let Some(line_end) = request.iter().position(|byte| *byte == b'\n') else {
        return Some(ClientProtocol::Http1);
    };
    let mut parts = request[..line_end].windows(b" HTTP/".len());
    if parts.any(|part| part == b" HTTP/") {
        Some(ClientProtocol::Http1)
    } else {
        Some(ClientProtocol::Other)
    }
}

/// Returns whether a method may have this byte (RFC 9110 section 5.6.2).
fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

impl Read for ClientIo {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.buffered.is_empty() {
            let length = self.buffered.len().min(buf.remaining());
            buf.put_slice(&self.buffered[..length]);
            self.buffered.advance(length);
            if self.buffered.is_empty() {
                // Frees the allocation, which an empty slice would keep.
                self.buffered = Bytes::new();
            }
            return Poll::Ready(Ok(()));
        }

        let read = Pin::new(&mut self.socket).poll_read(cx, buf);
        if read.is_ready() {
            self.state.received();
        }
        read
    }
}

impl Write for ClientIo {
    #[inline]
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.state.record_output(true);
        ready!(self.poll_interim(cx))?;
        let written = match self.sent_ahead(buf.len()) {
            Some(sent) => Poll::Ready(Ok(sent)),
            None => Pin::new(&mut self.socket).poll_write(cx, buf),
        };
        self.wrote(written)
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.state.record_output(true);
        ready!(self.poll_interim(cx))?;
        let written = match self.sent_ahead(bufs.iter().map(|buf| buf.len()).sum()) {
            Some(sent) => Poll::Ready(Ok(sent)),
            None => Pin::new(&mut self.socket).poll_write_vectored(cx, bufs),
        };
        self.wrote(written)
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    #[inline]
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper flushes whenever it is polled and has nothing left to write.
        self.flushed = true;
        self.reset_if_unframed()?;
        self.state.record_output(true);
        ready!(self.poll_interim(cx))?;
        if !self.is_http2
            && self.state.is_waiting()
            && let Poll::Ready(Err(error)) = self.poll_left(cx)
        {
            return Poll::Ready(Err(error));
        }

        ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
        self.state.record_output(false);
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.state.record_output(true);
        self.reset_if_unframed()?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::UnixStream;

    use super::*;
    use crate::clients::connection::RequestGuard;

    #[tokio::test]
    async fn a_connection_is_between_requests_only_with_nothing_left_to_send() {
        let (mut client, socket) = UnixStream::pair().unwrap();
        client.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
        let state = Arc::<ConnectionState>::default();
        let stream = ClientStream::Plain(Socket::Unix(socket));
        let detected = ClientIo::detect(stream, Arc::clone(&state)).await;
        let (_, mut io) = detected.unwrap().unwrap();
        assert!(!state.is_between_requests(), "a head has begun");

        drop(RequestGuard::new(&state));
        assert!(state.is_between_requests());

        let cx = &mut Context::from_waker(Waker::noop());
        while Pin::new(&mut io).poll_write(cx, &[0; 4096]).is_ready() {}
        assert!(!state.is_between_requests(), "the client does not read");

        assert!(Pin::new(&mut io).poll_flush(cx).is_ready());
        assert!(state.is_between_requests());

        assert!(Pin::new(&mut io).poll_shutdown(cx).is_ready());
        assert!(!state.is_between_requests(), "hyper has closed it");
    }

    #[test]
    fn the_first_bytes_determine_the_protocol() {
        for (bytes, expected) in [
            (&b"GET / HTTP/1.1\r\n"[..], Some(ClientProtocol::Http1)),
            (b"P", None),
            (b"PR", None),
            (b"POST", None),
            (b"POST /", Some(ClientProtocol::Http1)),
            (b"\r\nGET / HTTP/1.0\r\n", Some(ClientProtocol::Http1)),
            (b"PROPFIND / HTTP/1.1", Some(ClientProtocol::Http1)),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r", None),
            (
                b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
                Some(ClientProtocol::Http2),
            ),
            (
                b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0",
                Some(ClientProtocol::Http2),
            ),
            // TLS, PostgreSQL, Redis, memcached, MQTT.
            (b"\x16\x03\x01", Some(ClientProtocol::Other)),
            (b"\0\0\0\x08\x04\xd2\x16\x2f", Some(ClientProtocol::Other)),
            (b"*1\r\n$4\r\nPING\r\n", Some(ClientProtocol::Other)),
            (b"set a 0 0 1\r\nx\r\n", Some(ClientProtocol::Other)),
            (b"\x10\x0c\0\x04MQTT", Some(ClientProtocol::Other)),
            (&[b'x'; METHOD_MAX], Some(ClientProtocol::Other)),
        ] {
            assert_eq!(detect_protocol(bytes), expected, "{bytes:?}");
        }
    }
}
