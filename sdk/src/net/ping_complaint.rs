//! Notices that an HTTP/2 server ends a connection because of this client's pings (gRFC A8).
//!
//! The server says so in a GOAWAY frame, and closes the connection. hyper gives the requests that
//! were under way only the error of the closed connection, so the frame is recognized as it passes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::dialer::Stream;

/// The header of a frame: length, type, flags and stream (RFC 9113 section 4.1).
const HEADER_LEN: usize = 9;
const GOAWAY: u8 = 7;
/// The end of the frame: the code ENHANCE_YOUR_CALM, and gRPC's reason.
const COMPLAINT: &[u8] = b"\0\0\0\x0btoo_many_pings";
/// The last stream that the server has processed stands between the header and that.
const FRAME_LEN: usize = HEADER_LEN + 4 + COMPLAINT.len();

/// A connection that calls `on_complaint` before hyper reads the frame.
pub(super) struct Observed<F> {
    stream: Stream,
    frames: Frames,
    on_complaint: F,
}

/// The place in the frames of the server.
#[derive(Default)]
struct Frames {
    /// The first bytes of the present frame.
    beginning: Vec<u8>,
    /// Its remaining bytes, once it cannot be a complaint.
    to_skip: usize,
}

impl Frames {
    /// Returns whether these bytes complete a complaint.
    fn read(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_complaint = false;
        loop {
            let skipped = self.to_skip.min(bytes.len());
            self.to_skip -= skipped;
            bytes = &bytes[skipped..];
            if bytes.is_empty() {
                return has_complaint;
            }

            let is_in_header = self.beginning.len() < HEADER_LEN;
            let wanted = if is_in_header { HEADER_LEN } else { FRAME_LEN };
            let (taken, rest) = bytes.split_at(bytes.len().min(wanted - self.beginning.len()));
            self.beginning.extend_from_slice(taken);
            bytes = rest;

            if let [high, middle, low, kind, _, _, _, _, _] = self.beginning[..] {
                let length = u32::from_be_bytes([0, high, middle, low]) as usize;
                if kind != GOAWAY || HEADER_LEN + length != FRAME_LEN {
                    self.to_skip = length;
                    self.beginning.clear();
                }
            } else if self.beginning.len() == FRAME_LEN {
                has_complaint |= self.beginning.ends_with(COMPLAINT);
                self.beginning.clear();
            }
        }
    }
}

impl<F> Observed<F> {
    pub(super) fn new(stream: Stream, on_complaint: F) -> Self {
        Self {
            stream,
            frames: Frames::default(),
            on_complaint,
        }
    }
}

impl<F: Fn() + Unpin> AsyncRead for Observed<F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        if self.frames.read(&buffer.filled()[before..]) {
            (self.on_complaint)();
        }
        Poll::Ready(Ok(()))
    }
}

impl<F: Unpin> AsyncWrite for Observed<F> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, 0, 0, 0, 0, 0], payload].concat()
    }

    #[test]
    fn only_the_frame_itself_counts_however_its_bytes_arrive() {
        let complaint = frame(GOAWAY, &[&[0, 0, 0, 1], COMPLAINT].concat());
        let others = [
            frame(4, b""),
            frame(0, &complaint),
            frame(GOAWAY, b"\0\0\0\x01\0\0\0\x0btoo_many_calls"),
        ]
        .concat();

        for size in 1..100 {
            let mut frames = Frames::default();
            assert!(!others.chunks(size).any(|bytes| frames.read(bytes)));
            assert!(complaint.chunks(size).any(|bytes| frames.read(bytes)));
        }
    }
}
