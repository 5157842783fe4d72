//! Limits the time in which a client sends the headers of a request. Between two requests a
//! connection may be idle for as long as the client wants: client pools keep connections, and some
//! do not retry a write on a closed connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use callboard::internal::net::poll_write_joined;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Counts the beginnings and ends of requests on one connection; odd while one is being handled.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<AtomicU32>);

impl Requests {
    /// Call it when the headers of a request have arrived, and when its response is ready.
    pub(crate) fn step(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    fn count(&self) -> u32 {
        self.0.load(Relaxed)
    }
}

/// A stream whose reads fail when headers have begun and are not complete in time.
pub(crate) struct HeaderTimer<S> {
    stream: S,
    requests: Requests,
    limit: Duration,
    /// The count when the headers began, and their deadline once a read had to wait.
    running: Option<(u32, Option<Pin<Box<Sleep>>>)>,
}

impl<S> HeaderTimer<S> {
    pub(crate) fn new(stream: S, requests: Requests, limit: Duration) -> HeaderTimer<S> {
        HeaderTimer {
            stream,
            requests,
            limit,
            running: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderTimer<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let filled = buffer.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(context, buffer);

        // A deadline holds only for the request whose headers started it.
        let count = this.requests.count();
        this.running = this.running.take().filter(|(begun, _)| *begun == count);
        if read.is_pending() {
            let Some((_, over)) = &mut this.running else {
                return Poll::Pending;
            };
            let over = over.get_or_insert_with(|| Box::pin(tokio::time::sleep(this.limit)));
            return over
                .as_mut()
                .poll(context)
                .map(|()| Err(io::ErrorKind::TimedOut.into()));
        }

        // Bytes that arrive while a request is handled may be its body, so they start no deadline.
        let is_answering = count % 2 == 1;
        if !is_answering && buffer.filled().len() > filled && this.running.is_none() {
            this.running = Some((count, None));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeaderTimer<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_write_joined(Pin::new(&mut self.stream), context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(120);

    #[tokio::test(start_paused = true)]
    async fn only_headers_that_have_begun_are_limited() {
        let (mut client, server) = duplex(64);
        let requests = Requests::default();
        let mut server = HeaderTimer::new(server, requests.clone(), LIMIT);
        let mut byte = [0];
        for _ in 0..2 {
            let waits = tokio::time::timeout(LIMIT * 100, server.read(&mut byte)).await;
            assert!(waits.is_err(), "an idle connection stays open");
            client.write_all(b"G").await.unwrap();
            assert_eq!(server.read(&mut byte).await.unwrap(), 1);
            requests.step();
            let waits = tokio::time::timeout(LIMIT * 100, server.read(&mut byte)).await;
            assert!(
                waits.is_err(),
                "so does one whose request is being answered"
            );
            requests.step();
        }
        client.write_all(b"G").await.unwrap();
        assert_eq!(server.read(&mut byte).await.unwrap(), 1);
        assert_eq!(
            server.read(&mut byte).await.unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
    }
}
