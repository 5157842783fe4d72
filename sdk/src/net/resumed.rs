//! A connection that hyper takes over between a request and its response.
//!
//! hyper writes a request of its own, which is dropped. Then it reads what was read before, and from there on the
//! connection itself.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Debug)]
pub(crate) struct Resumed<S> {
    stream: S,
    phase: Phase,
    /// The result of the read before, until it is passed on.
    read: Option<io::Result<Bytes>>,
}

/// How far hyper is with its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Unwritten,
    Written,
    Flushed,
}

impl<S> Resumed<S> {
    pub(super) fn new(stream: S, read: io::Result<Bytes>) -> Self {
        Self { stream, phase: Phase::Unwritten, read: Some(read) }
    }

    /// Returns the connection, and the bytes that are still to be read before it.
    pub(super) fn into_parts(self) -> (S, Bytes) {
        (self.stream, self.read.and_then(Result::ok).unwrap_or_default())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Resumed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.phase != Phase::Flushed {
            // The flush of the request wakes the task.
            return Poll::Pending;
        }
        let Some(mut read) = self.read.take().transpose()? else {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        };
        buf.put_slice(&read.split_to(read.len().min(buf.remaining())));
        self.read = (!read.is_empty()).then_some(Ok(read));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Resumed<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.phase == Phase::Flushed {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        }
        self.phase = Phase::Written;
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.phase {
            Phase::Flushed => return Pin::new(&mut self.stream).poll_flush(cx),
            Phase::Written => {
                self.phase = Phase::Flushed;
                cx.waker().wake_by_ref();
            }
            Phase::Unwritten => {}
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
