//! Copies bytes between two connections: raw TCP upstreams, `CONNECT` tunnels, upgraded connections.
//!
//! Plain sockets share one buffer per thread, so that an idle connection needs none; streams of HTTP/2 and TLS have
//! buffers of their own. The end of one direction is forwarded alone, a reset resets the other side.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use callboard::http::UpgradedStream;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::flow::{Flow, Side};
use crate::clients::client_io::{ClientIo, ClientStream};
use crate::ports::socket::Socket;

/// The size of a thread's buffer: large enough that the kernel limits bulk transfers.
const BUFFER: usize = 64 * 1024;
/// The size of each buffer of an upgraded connection.
const UPGRADED_BUFFER: usize = 16 * 1024;

thread_local!(static SHARED: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER].into_boxed_slice()));

/// A socket, and the bytes that were read from it already.
type OpenSocket = (Socket, Bytes);

/// Copies in both directions. The end of one side is forwarded to the other; a signal to close ends both.
pub(super) async fn pump(client: OpenSocket, server: OpenSocket, flow: &Flow<'_>) {
    let ((client, from_client), (server, from_server)) = (client, server);
    let both = async {
        // An error in one direction ends both, because half of an exchange is useless.
        tokio::try_join!(
            one_way(Side::Client, &client, from_client, &server, flow),
            one_way(Side::Instance, &server, from_server, &client, flow),
        )
    };
    if let Some(Err(error)) = flow.unless_dropped(both).await {
        tracing::debug!(error = &error as &dyn std::error::Error, "raw connection failed; resetting both sides");
        // A plain close would look like the end of the data. One side is closed already.
        client.reset_on_close();
        server.reset_on_close();
    }
}

/// Copies what `side` sends.
async fn one_way(side: Side, from: &Socket, ahead: Bytes, to: &Socket, flow: &Flow<'_>) -> io::Result<()> {
    let (reading, writing) = (|error| flow.broke(side, error), |error| flow.broke(side.other(), error));
    if !ahead.is_empty() {
        to.write_all(&ahead).await.map_err(writing)?;
        flow.moved(side, ahead.len());
        drop(ahead);
    }
    loop {
        from.readable().await.map_err(reading)?;
        let step = SHARED.with_borrow_mut(|buffer| match from.try_read(buffer) {
            Ok(0) => Ok(Step::End),
            Ok(length) => match to.try_write(&buffer[..length]) {
                Ok(written) if written == length => Ok(Step::Moved(length)),
                Ok(written) => Ok(Step::Rest(length, buffer[written..length].to_vec())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    Ok(Step::Rest(length, buffer[..length].to_vec()))
                }
                Err(error) => Err(writing(error)),
            },
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Step::Wait),
            Err(error) => Err(reading(error)),
        })?;
        match step {
            Step::End => return to.end_writing().map_err(writing),
            Step::Wait => continue,
            Step::Moved(length) => flow.moved(side, length),
            Step::Rest(length, rest) => {
                to.write_all(&rest).await.map_err(writing)?;
                flow.moved(side, length);
            }
        }
        // A busy connection must not starve the others on its thread.
        tokio::task::coop::consume_budget().await;
    }
}

/// The result of one copy step.
enum Step {
    End,
    Wait,
    Moved(usize),
    /// The number of bytes read, and those that have not been written yet.
    Rest(usize, Vec<u8>),
}

/// Joins a client connection that has switched protocols with the connection to an instance.
pub(crate) async fn join(client: hyper::upgrade::Upgraded, server: UpgradedStream, flow: &Flow<'_>) {
    let (stream, ahead) = match client.downcast::<ClientIo>() {
        Ok(parts) => parts.io.into_stream(parts.read_buf),
        Err(client) => return copy(TokioIo::new(client), server, flow).await,
    };
    match (stream, server) {
        (ClientStream::Plain(client), UpgradedStream::Tcp(server, from_server)) => {
            pump((client, ahead), (Socket::Tcp(server), from_server), flow).await;
        }
        (stream, server) => {
            let (read, write) = tokio::io::split(stream);
            let client = tokio::io::join(tokio::io::AsyncReadExt::chain(io::Cursor::new(ahead), read), write);
            copy(client, server, flow).await;
        }
    }
}

/// Copies between streams that are not plain sockets.
async fn copy(mut client: impl AsyncRead + AsyncWrite + Unpin, server: UpgradedStream, flow: &Flow<'_>) {
    let copied = match server {
        UpgradedStream::Tcp(mut socket, ahead) => {
            if let Err(error) = client.write_all(&ahead).await {
                tracing::debug!(error = &error as &dyn std::error::Error, "tunnel failed");
                return;
            }
            flow.unless_dropped(copy_both(&mut client, &mut Counted { inner: &mut socket, flow })).await
        }
        UpgradedStream::Other(inner) => flow.unless_dropped(copy_both(&mut client, &mut Counted { inner, flow })).await,
    };
    if let Some(Err(error)) = copied {
        tracing::debug!(error = &error as &dyn std::error::Error, "tunnel failed");
    }
}

async fn copy_both(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<(u64, u64)> {
    tokio::io::copy_bidirectional_with_sizes(client, server, UPGRADED_BUFFER, UPGRADED_BUFFER).await
}

/// Observes the server's side of a tunnel.
struct Counted<'a, T> {
    inner: T,
    flow: &'a Flow<'a>,
}

impl<T: AsyncRead + Unpin> AsyncRead for Counted<'_, T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        let length = buf.filled().len() - before;
        if length > 0 {
            self.flow.moved(Side::Instance, length);
        }
        read.map_err(|error| self.flow.broke(Side::Instance, error))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Counted<'_, T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, buf);
        if let Poll::Ready(Ok(length)) = &written {
            self.flow.moved(Side::Client, *length);
        }
        written.map_err(|error| self.flow.broke(Side::Instance, error))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
