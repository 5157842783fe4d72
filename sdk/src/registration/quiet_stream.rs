//! Ends a response stream while its server drains: when it has gone quiet, or the time is nearly over.
//!
//! A subscription never ends by itself, and would hold the drain until its time limit. Its client
//! expects to subscribe again: after the gRPC status `UNAVAILABLE`, or after the end of server-sent
//! events. Used by the SDK's servers and by the sidecar.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue, Method};
use http_body::Frame;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::grpc_messages::GrpcMessages;

/// How long a stream or a connection must have carried nothing before a drain ends it.
pub const QUIET_AFTER: Duration = Duration::from_secs(3);

/// Returns how long before the end of a drain the busy streams are ended.
#[must_use]
pub fn time_to_end_streams(drain: Duration) -> Duration {
    (drain / 4).min(Duration::from_secs(1))
}

/// Watches the body of one response.
#[derive(Debug)]
pub struct QuietStream {
    is_grpc: bool,
    last_frame_at: Instant,
    wait: Wait,
    /// Resolves when the drain has no more time for a busy stream.
    overdue: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    is_overdue: bool,
    messages: GrpcMessages,
}

#[derive(Debug)]
enum Wait {
    ForDrain(Pin<Box<WaitForCancellationFutureOwned>>),
    ForQuiet(Pin<Box<Sleep>>),
}

impl QuietStream {
    /// Begins to watch a response with these headers; none if it is no subscription. `draining` is
    /// cancelled when the server stops accepting.
    #[must_use]
    pub fn of(method: &Method, headers: &HeaderMap, draining: &CancellationToken) -> Option<Self> {
        if crate::net::has_header(headers, &CONTENT_LENGTH)
            || !crate::net::is_subscription(method, headers)
        {
            return None;
        }

        Some(Self {
            is_grpc: crate::net::is_grpc(headers),
            last_frame_at: Instant::now(),
            wait: Wait::ForDrain(Box::pin(draining.clone().cancelled_owned())),
            overdue: None,
            is_overdue: false,
            messages: GrpcMessages::default(),
        })
    }

    /// Also ends a busy stream, once `overdue` is cancelled.
    #[must_use]
    pub fn at_the_latest(mut self, overdue: &CancellationToken) -> Self {
        self.overdue = Some(Box::pin(overdue.clone().cancelled_owned()));
        self
    }

    /// Call it before the body is polled. Resolves as [`Self::poll_end`] when the stream is overdue,
    /// and between two messages. A client of server-sent events ignores an incomplete one.
    pub fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        if let Some(overdue) = &mut self.overdue {
            ready!(overdue.as_mut().poll(cx));
            self.overdue = None;
            self.is_overdue = true;
        }

        if self.is_overdue && self.messages.is_between_messages() {
            // The trailers come only once.
            self.is_overdue = false;
            Poll::Ready(self.is_grpc.then(unavailable))
        } else {
            Poll::Pending
        }
    }

    /// Records a frame of the body. If the stream is overdue, cuts it at the end of a message.
    pub fn pass(&mut self, frame: &mut Frame<Bytes>) {
        self.moved();
        if let Some(data) = frame.data_mut().filter(|_| self.is_grpc) {
            let length = self.messages.advance(data, self.is_overdue);
            data.truncate(length);
        }
    }

    /// Records that the body has yielded a frame.
    pub fn moved(&mut self) {
        self.last_frame_at = Instant::now();
    }

    /// Call it while the body has no frame. Resolves with what ends the body: the trailers of a gRPC
    /// call, or else nothing.
    pub fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let quiet_at = self.last_frame_at + QUIET_AFTER;
        loop {
            match &mut self.wait {
                Wait::ForDrain(draining) => {
                    ready!(draining.as_mut().poll(cx));
                    self.wait = Wait::ForQuiet(Box::pin(tokio::time::sleep_until(quiet_at)));
                }
                Wait::ForQuiet(timer) => {
                    if timer.deadline() != quiet_at {
                        timer.as_mut().reset(quiet_at);
                    }
                    ready!(timer.as_mut().poll(cx));
                    return Poll::Ready(self.is_grpc.then(unavailable));
                }
            }
        }
    }
}

fn unavailable() -> Frame<Bytes> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("14"));
    trailers.insert(
        "grpc-message",
        HeaderValue::from_static("the server is shutting down"),
    );
    Frame::trailers(trailers)
}

#[cfg(test)]
mod tests {
    use http::header::CONTENT_TYPE;

    use std::future::poll_fn;

    use tokio::time::timeout;

    use super::*;

    fn watch(
        method: &Method,
        kind: &'static str,
        token: &CancellationToken,
    ) -> Option<QuietStream> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(kind))]);
        QuietStream::of(method, &headers, token)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_only_when_it_is_quiet_in_a_drain() {
        let draining = CancellationToken::new();
        let mut stream = watch(&Method::POST, "application/grpc", &draining).unwrap();
        let hour = Duration::from_secs(3600);
        assert!(
            timeout(hour, poll_fn(|cx| stream.poll_end(cx)))
                .await
                .is_err()
        );

        draining.cancel();
        for _ in 0..5 {
            stream.moved();
            let ending = poll_fn(|cx| stream.poll_end(cx));
            assert!(timeout(QUIET_AFTER / 2, ending).await.is_err());
        }

        let end = poll_fn(|cx| stream.poll_end(cx)).await.unwrap();
        assert_eq!(end.trailers_ref().unwrap()["grpc-status"], "14");
    }

    #[tokio::test]
    async fn a_response_that_is_not_asked_for_again_is_left_alone() {
        let draining = CancellationToken::new();
        assert!(watch(&Method::GET, "text/event-stream", &draining).is_some());
        assert!(watch(&Method::POST, "text/event-stream", &draining).is_none());
        assert!(watch(&Method::GET, "text/csv", &draining).is_none());
        // Its status belongs in the body, so trailers cannot end it.
        assert!(watch(&Method::POST, "application/grpc-web", &draining).is_none());
    }
}
