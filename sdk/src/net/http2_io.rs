//! The bytes of an HTTP/2 connection on their way between the socket and hyper.
//!
//! Many callers share such a connection. This layer keeps the small frames of one from ending it
//! (`small_frames`), and tells the pool what hyper does not. Used by the pool, by the SDK's servers
//! and by the sidecar's ports.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{
    DATA, DEFAULT_WINDOW, GOAWAY, PREFACE, Piece, RST_STREAM, SETTINGS, Scanner, WINDOW_UPDATE,
};
use super::small_frames::SmallFrames;

/// A larger buffer is given back when the peer pauses.
const KEPT_BUFFER: usize = 1024;

/// What a client learns from the frames, before hyper reads them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Notice {
    /// The server ends the connection because of this client's pings. hyper gives the requests only
    /// the error of the closed connection.
    PingComplaint,
    /// Request bodies that the server has not read fill the window of the whole connection.
    WindowFull,
    /// That window has room again.
    WindowOpen,
}

/// A connection that may speak HTTP/2. With another protocol it changes nothing.
pub struct Http2Io<S> {
    stream: S,
    /// None once the client has turned out to speak another protocol.
    frames: Option<Box<Frames>>,
}

struct Frames {
    /// The part of the preface that a server has not received yet.
    preface_to_read: &'static [u8],
    /// The length of the preface that a client's hyper has not written yet.
    preface_to_write: usize,
    /// Whether the server has got the preface ahead of hyper's.
    is_preface_sent: bool,

    incoming: Scanner,
    outgoing: Scanner,
    small: SmallFrames,
    /// How much of `small.out` hyper has read.
    read_up_to: usize,
    /// How the peer's bytes have ended. hyper learns it after the last of them.
    end: Option<io::Result<()>>,

    /// How much the peer takes on the whole connection.
    send_window: i64,
    notify: Option<Box<dyn Fn(Notice) + Send + Sync>>,
}

impl<S> Http2Io<S> {
    /// Wraps a connection that a server has accepted.
    pub fn server(stream: S) -> Self {
        let frames = Frames {
            preface_to_read: PREFACE,
            ..Frames::new()
        };
        let frames = Some(Box::new(frames));
        Self { stream, frames }
    }

    /// Wraps a connection that a client has opened.
    pub(super) fn client(
        stream: S,
        is_preface_sent: bool,
        notify: impl Fn(Notice) + Send + Sync + 'static,
    ) -> Self {
        let frames = Frames {
            preface_to_write: PREFACE.len(),
            is_preface_sent,
            notify: Some(Box::new(notify)),
            ..Frames::new()
        };
        let frames = Some(Box::new(frames));
        Self { stream, frames }
    }

    /// Returns the connection.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Returns how many of the next `length` bytes of hyper the server has already, if any.
    fn sent_ahead(&self, length: usize) -> Option<usize> {
        let frames = self.frames.as_ref()?;
        (frames.is_preface_sent && frames.preface_to_write > 0)
            .then(|| frames.preface_to_write.min(length))
    }

    /// Follows the first `written` bytes of `slices`.
    fn note_written(&mut self, cx: &Context<'_>, slices: &[IoSlice<'_>], mut written: usize) {
        let Some(frames) = &mut self.frames else {
            return;
        };

        let had_due = frames.small.has_due();
        for slice in slices {
            let length = written.min(slice.len());
            frames.send(&slice[..length]);
            written -= length;
        }

        // h2 writes after it has read, and would not read again before the peer sends more.
        if !had_due && frames.small.has_due() {
            cx.waker().wake_by_ref();
        }
    }
}

impl<S> std::fmt::Debug for Http2Io<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Http2Io").finish_non_exhaustive()
    }
}

impl Frames {
    fn new() -> Self {
        Self {
            preface_to_read: &[],
            preface_to_write: 0,
            is_preface_sent: false,
            incoming: Scanner::default(),
            outgoing: Scanner::default(),
            small: SmallFrames::default(),
            read_up_to: 0,
            end: None,
            send_window: DEFAULT_WINDOW.into(),
            notify: None,
        }
    }

    /// Takes bytes of the peer. Returns false, and takes none, if they are not HTTP/2.
    fn receive(&mut self, bytes: &[u8]) -> bool {
        let (preface, mut bytes) = bytes.split_at(bytes.len().min(self.preface_to_read.len()));
        let Some(rest) = self.preface_to_read.strip_prefix(preface) else {
            return false;
        };
        self.preface_to_read = rest;
        self.small.out.extend_from_slice(preface);

        while let Some(piece) = self.incoming.next(&mut bytes) {
            self.small.receive(piece);
            let Piece::End(head) = piece else { continue };
            if head.kind == GOAWAY && self.incoming.complains_of_pings() {
                self.tell(Notice::PingComplaint);
            } else if head.kind == WINDOW_UPDATE && head.stream == 0 {
                self.change_send_window(self.incoming.increment().into());
            }
        }
        true
    }

    /// Follows bytes that hyper has written.
    fn send(&mut self, bytes: &[u8]) {
        let (preface, mut bytes) = bytes.split_at(bytes.len().min(self.preface_to_write));
        self.preface_to_write -= preface.len();

        while let Some(piece) = self.outgoing.next(&mut bytes) {
            let Piece::End(head) = piece else { continue };
            match head.kind {
                DATA => self.change_send_window(-(head.length as i64)),
                RST_STREAM => self.small.note_reset(head.stream),
                WINDOW_UPDATE => {
                    let increment = self.outgoing.increment();
                    self.small.note_window_update(head.stream, increment);
                }
                SETTINGS if let Some(window) = self.outgoing.stream_window() => {
                    self.small.stream_window = window;
                }
                _ => {}
            }
        }
    }

    fn change_send_window(&mut self, by: i64) {
        let was_open = self.send_window > 0;
        self.send_window = self.send_window.saturating_add(by);
        match (was_open, self.send_window > 0) {
            (true, false) => self.tell(Notice::WindowFull),
            (false, true) => self.tell(Notice::WindowOpen),
            _ => {}
        }
    }

    fn tell(&self, notice: Notice) {
        if let Some(notify) = &self.notify {
            notify(notice);
        }
    }

    fn end_with(&mut self, end: io::Result<()>) {
        self.small.flush_all();
        let rest = self.incoming.incomplete_head();
        self.small.out.extend_from_slice(rest);
        self.incoming = Scanner::default();
        self.end = Some(end);
    }

    /// Gives hyper what is ready for it. Returns whether there was any.
    fn give(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let ready = &self.small.out[self.read_up_to..];
        let length = ready.len().min(buffer.remaining());
        buffer.put_slice(&ready[..length]);

        self.read_up_to += length;
        if self.read_up_to == self.small.out.len() {
            self.small.out.clear();
            self.read_up_to = 0;
        }
        length > 0
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Http2Io<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let Some(frames) = &mut this.frames else {
            return Pin::new(&mut this.stream).poll_read(cx, buffer);
        };

        while buffer.remaining() > 0 && !frames.give(buffer) {
            if let Some(end) = frames.end.take() {
                return Poll::Ready(end);
            }

            // hyper's buffer holds the bytes until they are taken apart.
            let before = buffer.filled().len();
            match Pin::new(&mut this.stream).poll_read(cx, buffer) {
                Poll::Ready(Ok(())) if buffer.filled().len() > before => {
                    if !frames.receive(&buffer.filled()[before..]) {
                        this.frames = None;
                        break;
                    }
                    buffer.set_filled(before);
                }
                Poll::Ready(end) => frames.end_with(end),
                Poll::Pending => {
                    frames.small.flush();
                    if frames.small.out.is_empty() {
                        frames.small.out.shrink_to(KEPT_BUFFER);
                        return Poll::Pending;
                    }
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Http2Io<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = match self.sent_ahead(bytes.len()) {
            Some(sent) => sent,
            None => ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?,
        };
        self.note_written(cx, &[IoSlice::new(bytes)], written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = match self.sent_ahead(slices.iter().map(|slice| slice.len()).sum()) {
            Some(sent) => sent,
            None => ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices))?,
        };
        self.note_written(cx, slices, written);
        Poll::Ready(Ok(written))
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
#[path = "http2_io_tests.rs"]
mod tests;
