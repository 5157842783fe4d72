//! A streamed request body while it is being sent.
//!
//! Two sides share it: the connection reads the frames, and the call learns from it who is at fault
//! when no response arrives. Its first frames can be kept, because a server may refuse a request
//! after it received a part of the body, and such a request is safe to repeat. Made by
//! [`super::ReplayBody::share`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::chunk::{Chunk, into_bytes, size_hint};

/// The caller of a request stopped sending its body before a response arrived. The endpoint is not
/// at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the request body stopped for {0:?}")]
pub struct UploadStalled(pub Duration);

/// The connection's handle to the body.
pub(super) struct SendingBody<B>(Arc<Mutex<State<B>>>);

/// A frame that a connection sends.
type SentFrame<B> = Frame<Chunk<<B as Body>::Data>>;

/// A body whose request was refused.
pub(super) struct Reclaimed<B> {
    /// The frames that were already sent or read ahead.
    pub(super) frames: VecDeque<Frame<Bytes>>,
    /// The unread rest of the body.
    pub(super) rest: Option<B>,
}

/// The call's handle to the body.
pub(crate) struct Upload<B>(Arc<Mutex<State<B>>>);

struct State<B> {
    /// Frames that are sent before those of the body.
    ahead: VecDeque<Frame<Bytes>>,
    /// None when nothing will read it any more.
    body: Option<B>,
    /// A copy of what was sent. The frames themselves could each hold on to a whole read buffer.
    kept: Vec<u8>,
    kept_trailers: Option<Box<HeaderMap>>,
    /// How many further bytes are kept; none when the body is too long to be repeated.
    copy_bytes_left: Option<usize>,
    step: Step,
    moved_at: Option<Instant>,
    /// Whether the connection has dropped its handle.
    released: bool,
    /// Whether the request will not be repeated.
    settled: bool,
    /// Whether the call has taken the body back and still holds its handle. The connection waits
    /// meanwhile: a body that ends early would break the response that refused it.
    reclaimed: bool,
    /// The task of the connection, once it has waited.
    waker: Option<Waker>,
}

/// The result of the last read of the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// A frame, or nothing was read yet: the connection has to continue.
    Moving,
    /// No frame was available: the caller has to send more.
    Waiting,
    Ended,
    Failed,
}

impl<B> SendingBody<B> {
    /// Begins to send a body after the frames that were read ahead. Keeps up to `keep_max` bytes of
    /// it.
    pub(super) fn new(ahead: VecDeque<Frame<Bytes>>, body: B, keep_max: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            ahead,
            body: Some(body),
            kept: Vec::new(),
            kept_trailers: None,
            copy_bytes_left: Some(keep_max).filter(|max| *max > 0),
            step: Step::Moving,
            moved_at: None,
            released: false,
            settled: false,
            reclaimed: false,
            waker: None,
        })))
    }

    /// Returns the call's handle.
    pub(super) fn upload(&self) -> Upload<B> {
        Upload(Arc::clone(&self.0))
    }
}

impl<B: Body + Unpin> SendingBody<B> {
    /// Polls the next frame of a streamed request body, for the connection that sends it.
    ///
    /// The retry logic shares this state through an [`Upload`], and needs two things from it:
    ///
    /// - The progress. If no response arrives, it shows whether the application or the server has
    ///   stalled.
    /// - A copy of the frames, up to a limit. If the server refuses the request, the retry logic
    ///   reclaims the copy and the unread rest of the body, and sends them again.
    pub(super) fn poll(
        &self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<SentFrame<B>, B::Error>>> {
        let state = &mut *self.0.lock();
        // Frames that were read before sending began come first.
        if let Some(frame) = state.ahead.pop_front() {
            state.keep_copy(&frame);
            return Poll::Ready(Some(Ok(frame.map_data(Chunk::Kept))));
        }

        let polled = match &mut state.body {
            Some(body) => Pin::new(body).poll_frame(cx),
            // The body was reclaimed for a retry. Stay pending until the `Upload` is dropped:
            // ending the request early would break the server's refusal, which may still be read.
            None if state.reclaimed => Poll::Pending,
            None => return Poll::Ready(None),
        };

        // A reclaimed body cannot wake this connection, so dropping the `Upload` does.
        if polled.is_pending() {
            state.remember_waker(cx.waker());
        }
        state.record_progress(&polled);

        polled.map_ok(|frame| {
            let keeps_copy = state.copy_bytes_left.is_some();
            if !keeps_copy {
                return frame.map_data(Chunk::Own);
            }
            let frame = into_bytes(frame);
            state.keep_copy(&frame);
            frame.map_data(Chunk::Kept)
        })
    }

    pub(super) fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        if !state.ahead.is_empty() {
            return false;
        }
        match &state.body {
            Some(body) => body.is_end_stream(),
            None => !state.reclaimed,
        }
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        let state = self.0.lock();
        match &state.body {
            Some(body) => size_hint(&state.ahead, body),
            None => SizeHint::with_exact(0),
        }
    }
}

impl<B> Drop for SendingBody<B> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.released = true;
        let unneeded = state.take_unneeded_body();

        // Dropping the body runs code of the application, so the lock is released first.
        drop(state);
        drop(unneeded);
    }
}

impl<B> State<B> {
    #[inline]
    fn remember_waker(&mut self, waker: &Waker) {
        let is_current = self.waker.as_ref().is_some_and(|old| old.will_wake(waker));
        if !is_current {
            self.waker = Some(waker.clone());
        }
    }

    /// Records the result of a read of the body, and its time unless the read is pending.
    #[inline]
    fn record_progress<T, E>(&mut self, polled: &Poll<Option<Result<T, E>>>) {
        self.step = match polled {
            Poll::Pending => Step::Waiting,
            Poll::Ready(None) => Step::Ended,
            Poll::Ready(Some(Ok(_))) => Step::Moving,
            Poll::Ready(Some(Err(_))) => Step::Failed,
        };
        if polled.is_ready() {
            self.moved_at = Some(Instant::now());
        }
    }

    /// Takes the body if neither the connection nor a repetition will read it.
    #[inline]
    fn take_unneeded_body(&mut self) -> Option<B> {
        if self.released && self.settled {
            self.body.take()
        } else {
            None
        }
    }

    /// Keeps a copy of a frame that is sent. Once the body is too long, frees the copied data.
    fn keep_copy(&mut self, frame: &Frame<Bytes>) {
        let Some(room) = self.copy_bytes_left else {
            return;
        };
        let length = frame.data_ref().map_or(0, Bytes::len);
        self.copy_bytes_left = room.checked_sub(length);

        if self.copy_bytes_left.is_none() {
            self.kept = Vec::new();
        } else if let Some(data) = frame.data_ref() {
            self.kept.extend_from_slice(data);
        } else if let Some(trailers) = frame.trailers_ref() {
            self.kept_trailers = Some(Box::new(trailers.clone()));
        }
    }
}

impl<B: Body> Upload<B> {
    /// Returns whether the connection has read the whole body.
    pub(crate) fn is_complete(&self) -> bool {
        let state = self.0.lock();
        let is_at_end = state.body.as_ref().is_some_and(Body::is_end_stream);
        state.ahead.is_empty() && (state.step == Step::Ended || is_at_end)
    }
}

impl<B> Upload<B> {
    /// Returns when the body last moved; none if it has not yet.
    pub(crate) fn moved_at(&self) -> Option<Instant> {
        self.0.lock().moved_at
    }

    /// Returns whether the connection waits for the caller to send more.
    pub(crate) fn waits_for_caller(&self) -> bool {
        self.0.lock().step == Step::Waiting
    }

    /// Returns whether the body itself failed, so that the request could not be completed.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.lock().step == Step::Failed
    }

    /// States that the request will not be repeated, so that its body is dropped with the
    /// connection's handle.
    pub(crate) fn settle(&self) {
        let mut state = self.0.lock();
        state.settled = true;
        state.copy_bytes_left = None;
        state.kept = Vec::new();
        state.kept_trailers = None;
        let unneeded = state.take_unneeded_body();

        // Dropping the body runs code of the application, so the lock is released first.
        drop(state);
        drop(unneeded);
    }

    /// Returns the whole body to send it again; none when it was too long to be kept, or has
    /// failed.
    pub(super) fn reclaim(&self) -> Option<Reclaimed<B>> {
        let mut state = self.0.lock();
        if state.copy_bytes_left.is_none() || state.step == Step::Failed {
            return None;
        }

        // What was sent comes first, then what was read ahead and not sent yet.
        let mut frames = VecDeque::new();
        let sent = Bytes::from(std::mem::take(&mut state.kept));
        if !sent.is_empty() {
            frames.push_back(Frame::data(sent));
        }
        if let Some(trailers) = state.kept_trailers.take() {
            frames.push_back(Frame::trailers(*trailers));
        }
        frames.append(&mut state.ahead);

        let body = state.body.take()?;
        state.reclaimed = true;
        Some(Reclaimed {
            frames,
            rest: (state.step != Step::Ended).then_some(body),
        })
    }
}

impl<B> Drop for Upload<B> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        let was_reclaimed = std::mem::take(&mut state.reclaimed);
        let waiting = if was_reclaimed {
            state.waker.take()
        } else {
            None
        };
        drop(state);

        // The connection of a reclaimed body has waited for this, and may end its request.
        if let Some(connection) = waiting {
            connection.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt as _, Full};

    use super::super::replay_body::ReplayBody;
    use super::*;

    /// A body with one frame for each text.
    struct Frames(VecDeque<&'static str>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(
                self.0
                    .pop_front()
                    .map(|text| Ok(Frame::data(Bytes::from_static(text.as_bytes())))),
            )
        }
    }

    async fn read<B: Body<Error = Infallible> + Unpin>(body: ReplayBody<B>) -> Bytes {
        body.collect().await.unwrap().to_bytes()
    }

    #[tokio::test]
    async fn a_body_that_was_partly_sent_can_be_sent_again() {
        let mut body = ReplayBody::new(Frames(["a", "b", "c"].into()));
        let upload = body.share(3).unwrap();
        body.frame().await.unwrap().unwrap();
        drop(body);
        let mut again = ReplayBody::reclaim(&upload).unwrap();
        let upload = again.share(2).unwrap();
        assert_eq!(read(again).await, "abc");
        assert!(upload.reclaim().is_none(), "longer than what is kept");
    }

    #[tokio::test]
    async fn the_connection_of_a_reclaimed_body_waits_until_the_call_lets_go() {
        let mut body = ReplayBody::new(Frames(["a", "b"].into()));
        let upload = body.share(9).unwrap();
        body.frame().await.unwrap().unwrap();
        let again = ReplayBody::reclaim(&upload).unwrap();
        let connection = tokio::spawn(read(body));
        tokio::task::yield_now().await;
        assert!(!connection.is_finished());
        drop(upload);
        assert_eq!(
            (connection.await.unwrap(), read(again).await),
            ("".into(), "ab".into())
        );
    }

    #[tokio::test]
    async fn a_body_is_dropped_once_it_is_not_needed() {
        let marker = Arc::new(());
        let held = Arc::clone(&marker);
        let body = Full::<Bytes>::from("x").map_frame(move |frame| {
            let _held = &held;
            frame
        });
        let mut body = ReplayBody::new(body);
        let upload = body.share(9).unwrap();
        upload.settle();
        assert_eq!(Arc::strong_count(&marker), 2);
        drop(body);
        assert_eq!(Arc::strong_count(&marker), 1);
        drop(upload);
    }
}
