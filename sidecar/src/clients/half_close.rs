//! Tells an HTTP/1 client that has closed its sending side from one that has left (RFC 9112 section
//! 9.6).
//!
//! TCP shows both as the end of the stream, and only writes reveal the difference: a closed socket
//! resets the connection, so that the next write fails. Every response begins with the same bytes,
//! so these are sent ahead one by one while the response takes long, and left out when it comes.
//! Used by `client_io`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::rt::Write;
use tokio::time::{Instant, Sleep, sleep};

/// The beginning of every response.
const PREFIX: &[u8] = b"HTTP/1.";
/// The wait before each byte of the prefix. A response within the first is sent in one piece.
const WAITS_MS: [u64; PREFIX.len()] = [50, 5, 50, 500, 2_000, 10_000, 30_000];
/// How long a response may pause if the client's stream ended only after it began. Such a client
/// has usually left, and no bytes can be sent to find out.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A connection whose client sends no more.
pub(super) struct HalfClosed {
    timer: Pin<Box<Sleep>>,
    /// The bytes of the next response that were sent ahead.
    ahead: usize,
    during_response: bool,
}

impl HalfClosed {
    pub(super) fn new(during_response: bool) -> HalfClosed {
        let wait = if during_response {
            PAUSE_MAX
        } else {
            Duration::from_millis(WAITS_MS[0])
        };
        HalfClosed {
            timer: Box::pin(sleep(wait)),
            ahead: 0,
            during_response,
        }
    }

    /// Fails when the client has left, and is pending otherwise. Call it only when all earlier
    /// bytes are written. `is_responding` says whether the response has begun.
    pub(super) fn poll_left(
        &mut self,
        cx: &mut Context<'_>,
        mut socket: Pin<&mut impl Write>,
        is_responding: bool,
    ) -> Poll<io::Result<()>> {
        // No byte can be sent ahead in the middle of a response, so a long pause ends it.
        if is_responding && self.during_response {
            ready!(self.timer.as_mut().poll(cx));
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        // A closed socket answers one byte with a reset, and writing the next one fails.
        while !is_responding && self.ahead < PREFIX.len() {
            ready!(self.timer.as_mut().poll(cx));
            let next_byte = &PREFIX[self.ahead..=self.ahead];
            self.ahead += ready!(socket.as_mut().poll_write(cx, next_byte))?;

            if let Some(&wait_ms) = WAITS_MS.get(self.ahead) {
                let next_write = Instant::now() + Duration::from_millis(wait_ms);
                self.timer.as_mut().reset(next_write);
            }
        }
        Poll::Pending
    }

    /// Records that `length` bytes are about to be written. Returns how many of them were sent
    /// ahead, if any.
    pub(super) fn skip(&mut self, length: usize) -> Option<usize> {
        self.timer.as_mut().reset(Instant::now() + PAUSE_MAX);
        let skipped = self.ahead.min(length);
        self.ahead -= skipped;
        (skipped > 0).then_some(skipped)
    }
}
