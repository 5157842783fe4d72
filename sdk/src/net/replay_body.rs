//! A request body that can be sent again, for retries.
//!
//! [`ReplayBody::keep`] buffers a body that is known to be small, or is available without waiting
//! and small. The caller decides whether a request may be sent twice. Used by `call` and by the
//! transport to the registry.

use std::collections::VecDeque;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};

use super::chunk::{Chunk, into_bytes, size_hint};
use super::upload::{SendingBody, Upload};

/// A request body: empty, buffered or streamed.
#[derive(Debug)]
pub struct ReplayBody<B>(
    // None if it is empty. In a box, because a request is moved two dozen times on its way to the
    // socket.
    Option<Box<Content<B>>>,
);

// A streamed body is shared with the task that sends it, by a lock that no panic can leave
// inconsistent.
impl<B: UnwindSafe> UnwindSafe for ReplayBody<B> {}
impl<B: RefUnwindSafe> RefUnwindSafe for ReplayBody<B> {}

enum Content<B> {
    Buffered(Buffered),
    /// The frames that were read ahead, and the rest of the body.
    Stream(VecDeque<Frame<Bytes>>, B),
    /// A streamed body that the call observes.
    Sending(SendingBody<B>),
}

impl<B> std::fmt::Debug for Content<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Content::Buffered(_) => "Buffered",
            Content::Stream(..) => "Stream",
            Content::Sending(_) => "Sending",
        })
    }
}

/// A complete body.
#[derive(Debug, Clone)]
struct Buffered {
    data: Option<Bytes>,
    trailers: Option<HeaderMap>,
}

impl Buffered {
    /// Takes the data, and at the next call the trailers.
    #[inline]
    fn next_frame<D>(&mut self) -> Option<Frame<Chunk<D>>> {
        match self.data.take() {
            Some(data) => Some(Frame::data(Chunk::Kept(data))),
            None => self.trailers.take().map(Frame::trailers),
        }
    }
}

impl<B> ReplayBody<B> {
    /// Wraps a body.
    #[must_use]
    pub fn new(body: B) -> Self {
        Self::of(Content::Stream(VecDeque::new(), body))
    }

    fn of(content: Content<B>) -> Self {
        Self(Some(Box::new(content)))
    }

    /// Takes a streamed body apart, and leaves the empty one. Other bodies stay.
    #[inline]
    fn take_stream(&mut self) -> Option<(VecDeque<Frame<Bytes>>, B)> {
        let is_stream = |content: &mut Box<_>| matches!(**content, Content::Stream(..));
        match *self.0.take_if(is_stream)? {
            Content::Stream(ahead, body) => Some((ahead, body)),
            Content::Buffered(_) | Content::Sending(_) => None,
        }
    }

    /// Takes back the whole body of a request that its server refused; none when it was too long to
    /// be kept.
    pub(crate) fn reclaim(upload: &Upload<B>) -> Option<Self> {
        let reclaimed = upload.reclaim()?;
        Some(Self::of(match reclaimed.rest {
            None => Content::Buffered(join(reclaimed.frames)),
            Some(rest) => Content::Stream(reclaimed.frames, rest),
        }))
    }

    /// Lets the call observe a streamed body while a connection sends it, and keep up to `keep_max`
    /// bytes for a repetition. None for other bodies.
    pub(crate) fn share(&mut self, keep_max: usize) -> Option<Upload<B>> {
        if let Some((ahead, body)) = self.take_stream() {
            *self = Self::of(Content::Sending(SendingBody::new(ahead, body, keep_max)));
        }

        match self.0.as_deref()? {
            Content::Sending(body) => Some(body.upload()),
            _ => None,
        }
    }

    /// Returns the empty body.
    #[must_use]
    pub fn empty() -> Self {
        Self(None)
    }

    /// Returns the data of a buffered body without trailers.
    #[cfg(feature = "reqwest")]
    pub(crate) fn bytes(&self) -> Option<Bytes> {
        match self.0.as_deref()? {
            Content::Buffered(Buffered {
                data,
                trailers: None,
            }) => data.clone(),
            _ => None,
        }
    }

    /// Copies the body; none when it is streamed.
    #[must_use]
    pub fn try_clone(&self) -> Option<Self> {
        match self.0.as_deref() {
            None => Some(Self::empty()),
            Some(Content::Buffered(kept)) => Some(Self::of(Content::Buffered(kept.clone()))),
            Some(Content::Stream(..) | Content::Sending(_)) => None,
        }
    }
}

impl<B: Body + Unpin> ReplayBody<B> {
    /// Buffers a body of at most `max` bytes. Waits for a body of known length; from others it
    /// reads only what is available immediately, because they may last as long as the call.
    /// What is not buffered is streamed.
    ///
    /// # Errors
    /// When the body fails.
    pub async fn keep(self, max: usize) -> Result<Self, B::Error> {
        self.keep_observed(max, &mut || {}).await
    }

    /// Buffers a body of a known length of at most `max` bytes, if it is there in one piece.
    pub(crate) fn keep_ready(&mut self, max: usize) -> Result<(), B::Error> {
        let Some(Content::Stream(ahead, body)) = self.0.as_deref_mut() else {
            return Ok(());
        };
        if !ahead.is_empty() {
            return Ok(());
        }
        let length = body.size_hint().exact();
        if length.is_none_or(|length| length > max as u64) {
            return Ok(());
        }

        // Nothing waits here. The connection polls a pending body again, with its own waker.
        let mut without_waker = Context::from_waker(Waker::noop());
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(&mut without_waker)? else {
            return Ok(());
        };

        // If more frames follow, the body stays streamed and this frame is sent first.
        let has_ended = frame.is_none() || body.is_end_stream();
        ahead.extend(frame.map(into_bytes));
        if has_ended {
            *self = Self::of(Content::Buffered(join(std::mem::take(ahead))));
        }
        Ok(())
    }

    /// Buffers a body of at most `max` bytes, so that a retry can send it again. A longer body
    /// stays streamed, and so does one of unknown length that is not available at once.
    ///
    /// This implements [`Self::keep`]. It also calls `on_frame` for each frame, so that the caller
    /// can detect a stalled body.
    pub(crate) async fn keep_observed(
        mut self,
        max: usize,
        on_frame: &mut (dyn FnMut() + Send),
    ) -> Result<Self, B::Error> {
        // `ahead` holds the frames that have already been read from `body`.
        let Some((mut ahead, mut body)) = self.take_stream() else {
            return Ok(self);
        };
        let size = body.size_hint();
        if size.lower() > max as u64 {
            return Ok(Self::of(Content::Stream(ahead, body)));
        }

        let has_known_length = size.exact().is_some();
        let mut bytes_read = ahead
            .iter()
            .filter_map(Frame::data_ref)
            .map(Bytes::len)
            .sum::<usize>();

        let is_complete = std::future::poll_fn(|cx| {
            while !body.is_end_stream() {
                let frame = match Pin::new(&mut body).poll_frame(cx) {
                    Poll::Ready(Some(Ok(frame))) => frame,
                    Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                    Poll::Ready(None) => break,
                    Poll::Pending if has_known_length => return Poll::Pending,
                    // Do not wait for a body of unknown length: it may last as long as the call.
                    Poll::Pending => return Poll::Ready(Ok(false)),
                };
                on_frame();

                let frame = into_bytes(frame);
                bytes_read = bytes_read.saturating_add(frame.data_ref().map_or(0, Bytes::len));
                ahead.push_back(frame);
                if bytes_read > max {
                    return Poll::Ready(Ok(false));
                }
            }
            Poll::Ready(Ok(true))
        })
        .await?;

        if is_complete {
            Ok(Self::of(Content::Buffered(join(ahead))))
        } else {
            // The frames that were read are not lost: they are sent before the rest.
            Ok(Self::of(Content::Stream(ahead, body)))
        }
    }
}

/// Joins all frames of a body into one piece of data and the trailers.
fn join(frames: VecDeque<Frame<Bytes>>) -> Buffered {
    let mut parts = Vec::new();
    let mut trailers = None;
    for frame in frames {
        match frame.into_data() {
            Ok(data) => parts.push(data),
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
    }

    // A single part needs no copy.
    parts.retain(|part| !part.is_empty());
    let data = match parts.len() {
        0 => None,
        1 => parts.pop(),
        _ => Some(parts.concat().into()),
    };
    Buffered { data, trailers }
}

impl<B: Body + Unpin> Body for ReplayBody<B> {
    type Data = Chunk<B::Data>;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, B::Error>>> {
        let Some(content) = self.get_mut().0.as_deref_mut() else {
            return Poll::Ready(None);
        };
        match content {
            Content::Buffered(buffered) => Poll::Ready(buffered.next_frame().map(Ok)),
            Content::Stream(ahead, body) => match ahead.pop_front() {
                Some(frame) => Poll::Ready(Some(Ok(frame.map_data(Chunk::Kept)))),
                None => Pin::new(body)
                    .poll_frame(cx)
                    .map_ok(|frame| frame.map_data(Chunk::Own)),
            },
            Content::Sending(body) => body.poll(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        let Some(content) = self.0.as_deref() else {
            return true;
        };
        match content {
            Content::Buffered(kept) => kept.data.is_none() && kept.trailers.is_none(),
            Content::Stream(ahead, body) => ahead.is_empty() && body.is_end_stream(),
            Content::Sending(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let Some(content) = self.0.as_deref() else {
            return SizeHint::with_exact(0);
        };
        match content {
            Content::Buffered(kept) => {
                SizeHint::with_exact(kept.data.as_ref().map_or(0, |data| data.len() as u64))
            }
            Content::Stream(ahead, body) => size_hint(ahead, body),
            Content::Sending(body) => body.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::{BodyExt, Full};

    use super::*;

    /// A body of unknown length: its chunks; `None` makes the reader wait once.
    #[derive(Debug)]
    struct Slow(Vec<Option<&'static str>>);

    impl Body for Slow {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            if self.0.is_empty() {
                return Poll::Ready(None);
            }
            match self.0.remove(0) {
                Some(text) => {
                    Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(text.as_bytes())))))
                }
                None => {
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
            }
        }
    }

    async fn read<B: Body<Error = Infallible> + Unpin>(payload: ReplayBody<B>) -> Bytes {
        payload.collect().await.unwrap().to_bytes()
    }

    #[tokio::test]
    async fn a_small_body_is_buffered_and_can_be_sent_again() {
        let payload = ReplayBody::new(Full::<Bytes>::from("once"))
            .keep(4)
            .await
            .unwrap();
        let again = payload.try_clone().unwrap();
        assert_eq!(
            (payload.size_hint().exact(), payload.is_end_stream()),
            (Some(4), false)
        );
        assert_eq!(
            (read(payload).await, read(again).await),
            ("once".into(), "once".into())
        );
        let large = ReplayBody::new(Full::<Bytes>::from("twice"))
            .keep(4)
            .await
            .unwrap();
        assert!(large.try_clone().is_none());
        assert_eq!(read(large).await, "twice");
    }

    #[tokio::test]
    async fn keep_does_not_wait_for_a_body_without_a_length() {
        let whole = ReplayBody::new(Slow(vec![Some("a"), Some("b")]))
            .keep(9)
            .await
            .unwrap();
        assert_eq!(read(whole.try_clone().unwrap()).await, "ab");
        let slow = ReplayBody::new(Slow(vec![Some("a"), None, Some("b")]))
            .keep(9)
            .await
            .unwrap();
        assert!(slow.try_clone().is_none());
        assert_eq!(slow.size_hint().lower(), 1);
        assert_eq!(read(slow).await, "ab");
        let long = ReplayBody::new(Slow(vec![Some("abc"), Some("def"), Some("g")]))
            .keep(4)
            .await
            .unwrap();
        assert!(long.try_clone().is_none());
        assert_eq!(read(long).await, "abcdefg");
    }

    #[tokio::test]
    async fn trailers_are_buffered() {
        let mut trailers = HeaderMap::new();
        trailers.insert("x", "y".parse().unwrap());
        let with =
            Full::<Bytes>::from("a").with_trailers(std::future::ready(Some(Ok(trailers.clone()))));
        let payload = ReplayBody::new(Box::pin(with)).keep(4).await.unwrap();
        let collected = payload.try_clone().unwrap().collect().await.unwrap();
        assert_eq!(collected.trailers(), Some(&trailers));
    }
}
