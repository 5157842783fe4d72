//! The body of a request to an instance. It is read to its end even when no instance takes it.
//!
//! The SDK drops a body that it does not need: there is no instance, or the instance responded
//! early. The rest is read while the response is sent, because closing the connection with unread
//! data could destroy the response; see [`discard`]. Reading begins when the body is dropped.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use callboard::internal::net::{discard, has_header};
use http::header::EXPECT;
use http::{HeaderMap, Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::runtime::Handle;

use super::connection::{ConnectionState, RequestGuard, UploadGuard};
use super::expectation::Expectation;

/// The cause of a failed body.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Changes the trailers of a body before they are passed on.
pub(crate) type TrailerFilter = fn(&mut HeaderMap);

/// A request body.
pub(crate) struct RequestBody {
    /// The client's stream; `None` when it has ended.
    stream: Option<Incoming>,
    on_drop: OnDrop,
    /// Whether the client waits for `100 Continue`. Reading the body would make it send the body.
    awaits_continue: bool,
    /// Set until the instance asks for the body.
    expectation: Option<Expectation>,
    /// The connection is busy while the client sends, even after the response.
    busy: Option<RequestGuard>,
    upload: Option<UploadGuard>,
    trailer_filter: Option<TrailerFilter>,
}

/// What happens to the unread rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnDrop {
    /// It is read and discarded.
    Drain,
    /// It is ignored: HTTP/2 can end a stream without closing the connection.
    Ignore,
}

impl RequestBody {
    /// Wraps the body of a client's request for forwarding. If an HTTP/1 body is dropped unread,
    /// the wrapper drains it, because closing a socket with unread data could destroy the response.
    ///
    /// Also tells `state`, the client's connection, about the request. If there is a body:
    /// - The connection counts as busy while the body exists, even after an early response.
    /// - An HTTP/1 connection does not check whether its client has left until the upload is over.
    ///   That check reads from the socket.
    ///
    /// `state` is `None` on the admin port, whose connections are not tracked.
    pub(crate) fn of(
        request: Request<Incoming>,
        state: Option<&Arc<ConnectionState>>,
    ) -> Request<RequestBody> {
        let awaits_continue =
            !request.body().is_end_stream() && has_header(request.headers(), &EXPECT);
        let is_http1 = request.version() <= Version::HTTP_11;
        if is_http1 && let Some(state) = state {
            state.begin_request();
        }

        request.map(|body| {
            let has_body = !body.is_end_stream();
            let busy = state.filter(|_| has_body).map(RequestGuard::new);
            let (upload, on_drop) = if has_body && is_http1 {
                (state.map(UploadGuard::new), OnDrop::Drain)
            } else {
                (None, OnDrop::Ignore)
            };

            RequestBody {
                stream: has_body.then_some(body),
                on_drop,
                awaits_continue,
                expectation: None,
                busy,
                upload,
                trailer_filter: None,
            }
        })
    }

    /// Delays the body until the instance asks for it.
    pub(crate) fn wait_for(&mut self, expectation: Expectation) {
        self.expectation = Some(expectation);
    }

    pub(crate) fn filter_trailers(&mut self, filter: TrailerFilter) {
        self.trailer_filter = Some(filter);
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    #[inline]
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Some(expectation) = &mut self.expectation {
            if let Err(error) = ready!(expectation.poll(cx)) {
                return Poll::Ready(Some(Err(error.into())));
            }
            self.expectation = None;
        }

        // The first poll makes hyper send `100 Continue`.
        self.awaits_continue = false;
        let Some(stream) = &mut self.stream else {
            return Poll::Ready(None);
        };
        let mut frame = Pin::new(stream).poll_frame(cx);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.stream = None;
        }

        if let (Some(filter), Poll::Ready(Some(Ok(frame)))) = (self.trailer_filter, &mut frame)
            && let Some(trailers) = frame.trailers_mut()
        {
            filter(trailers);
        }

        // Trailers are the last frame, so the upload ends with them.
        let has_ended = self.is_end_stream()
            || matches!(&frame, Poll::Ready(Some(Ok(frame))) if frame.is_trailers());
        if has_ended {
            self.upload = None;
        }
        frame.map_err(BodyError::from)
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        self.stream.as_ref().is_none_or(Body::is_end_stream)
    }

    #[inline]
    fn size_hint(&self) -> SizeHint {
        self.stream
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for RequestBody {
    #[inline]
    fn drop(&mut self) {
        let Some(stream) = self.stream.take() else {
            return;
        };

        let needs_drain =
            self.on_drop == OnDrop::Drain && !self.awaits_continue && !stream.is_end_stream();
        // Without a runtime the connection has been closed as well.
        if needs_drain && let Ok(runtime) = Handle::try_current() {
            runtime.spawn(drain(stream, self.busy.take().zip(self.upload.take())));
        }
    }
}

/// Reads the rest. Afterwards the connection can be reused; if this fails, hyper closes it.
async fn drain(stream: Incoming, guards: Option<(RequestGuard, UploadGuard)>) {
    if !discard(stream).await {
        tracing::debug!("an unused request body exceeded the limit; closing its connection");
    }
    drop(guards);
}
