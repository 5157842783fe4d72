//! The body of a response. Until it ends, the call counts as in flight and its connection is not
//! reused.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Collected};
use tokio::time::{Sleep, sleep_until};

use super::deadline::Deadline;
use super::judged_body::JudgedBody;
use super::limiter::Permit;
use super::server_watch::{Carried, ServerWatch};
use super::stream_watch::StreamWatch;
use super::transport::Connection;
use crate::endpoint::{Endpoint, EndpointKey};
use crate::error::Error;
use crate::net::{PooledConnection, RequestBody, Upload};

/// The operation that errors name.
const READING: &str = "reading the body of a response";

/// The body of an endpoint's response. When it has been read to its end, the connection returns to
/// the pool and the call no longer counts as in flight. If it is dropped before, the connection is
/// closed. The body of a 101 response counts until it is dropped: keep it together with the
/// upgraded stream.
///
/// Reading fails when the deadline of the call passes. The source of that error is an [`io::Error`]
/// of the kind `TimedOut`. A body without a length also fails, with `ConnectionAborted`, when its
/// instance is dead and another can take its place. So do gRPC streams and server-sent events when
/// another instance has taken over the tag for which theirs was chosen.
pub struct ResponseBody<B: RequestBody>(pub(super) CallBody<B, PooledConnection<EndpointKey, B>>);

/// The body of a response over any transport.
pub(crate) struct CallBody<B, C: Connection>(Box<Parts<B, C>>);

/// In a box, because a response is moved many times.
struct Parts<B, C: Connection> {
    // None after the deadline, or the death of the server.
    incoming: Option<C::Body>,
    connection: Option<C>,
    judged: Option<JudgedBody>,
    watch: StreamWatch,
    // The permit under the concurrency limit, if there is one.
    permit: Option<Permit>,
    // The request body, whose failure also ends the response.
    upload: Option<Upload<B>>,
    timer: BodyTimer,
}

impl<B: RequestBody, C: Connection> CallBody<B, C> {
    /// `connection` is none when it cannot be reused after an upgrade.
    pub(super) fn new(
        incoming: C::Body,
        connection: Option<C>,
        judged: JudgedBody,
        watch: StreamWatch,
        permit: Option<Permit>,
        upload: Option<Upload<B>>,
        deadline: Option<Deadline>,
    ) -> Self {
        let is_empty = incoming.is_end_stream();
        let mut parts = Box::new(Parts {
            watch,
            judged: Some(judged),
            incoming: Some(incoming),
            connection,
            permit,
            upload,
            timer: BodyTimer {
                deadline,
                sleep: None,
            },
        });

        // An empty body may never be polled, and its connection must not wait for that.
        if is_empty {
            parts.finish();
        }
        Self(parts)
    }
}

/// The deadline of a body. Its timer starts when the reader first has to wait.
struct BodyTimer {
    deadline: Option<Deadline>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl BodyTimer {
    fn has_expired(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = self.deadline else {
            return false;
        };
        self.sleep
            .get_or_insert_with(|| Box::pin(sleep_until(deadline.at())))
            .as_mut()
            .poll(cx)
            .is_ready()
    }
}

impl<B: RequestBody> ResponseBody<B> {
    /// Reads the whole body.
    ///
    /// # Errors
    /// When the connection breaks before its end.
    pub async fn bytes(self) -> Result<Bytes, Error> {
        let collected = self.collect().await;
        collected
            .map(Collected::to_bytes)
            .map_err(|error| Error::Answer {
                doing: READING.into(),
                source: error.into(),
            })
    }

    /// Reads the whole body as text.
    ///
    /// # Errors
    /// When the connection breaks before its end, or the body is not UTF-8.
    pub async fn text(self) -> Result<String, Error> {
        let bytes = self.bytes().await?;
        String::from_utf8(bytes.into()).map_err(|error| Error::Answer {
            doing: READING.into(),
            source: error.into(),
        })
    }

    /// Returns the deadline of the call, by which the body must end.
    #[must_use]
    pub fn deadline(&self) -> Option<Deadline> {
        self.0.0.timer.deadline
    }

    /// Returns the endpoint that responded.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        self.0.0.watch.server.endpoint()
    }

    /// For an upgraded connection, such as a WebSocket, which only the application can close.
    /// Resolves when the endpoint has lost its host or its tag, or is frozen, and another can take
    /// its place.
    pub fn server_lost(&self) -> impl Future<Output = ()> + Send + use<B> {
        let mut watch = StreamWatch::new(self.watch_server(), self.0.0.watch.targets.clone());
        std::future::poll_fn(move |cx| watch.poll_end(cx).map(drop))
    }

    /// Begins to follow the endpoint, for an upgraded connection.
    #[must_use]
    pub(crate) fn watch_server(&self) -> ServerWatch {
        let member = Arc::clone(&self.0.0.watch.server.member);
        ServerWatch::new(member, Carried::Subscription)
    }
}

impl<B: RequestBody, C: Connection> Parts<B, C> {
    /// Returns the next frame, or an error instead of waiting beyond the deadline or for a dead
    /// server.
    fn poll_in_time(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError<C>>>> {
        if let Some(incoming) = &mut self.incoming {
            let frame = Pin::new(&mut *incoming).poll_frame(cx);
            if frame.is_ready() {
                self.watch.server.heard();
                return frame;
            }

            if let Poll::Ready(ending) = self.watch.poll_end(cx) {
                self.incoming = None;
                let ended = io::Error::new(io::ErrorKind::ConnectionAborted, ending);
                return Poll::Ready(Some(Err(C::body_error(ended))));
            }
            if !self.timer.has_expired(cx) {
                return Poll::Pending;
            }
        }

        // The deadline has passed. Dropping the body cancels the request at the endpoint.
        self.incoming = None;
        if let Some(judged) = &mut self.judged {
            judged.time_out();
        }
        let late = io::Error::new(
            io::ErrorKind::TimedOut,
            "the deadline of the call passed before the response ended",
        );
        Poll::Ready(Some(Err(C::body_error(late))))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.as_ref().is_some_and(Body::is_end_stream)
    }

    /// Ends the call at the regular end of its body. An upgraded call has no connection here, and
    /// stays in flight until the body is dropped.
    fn finish(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.give_back();
            self.judged = None;
            self.permit = None;
        }
    }

    /// Ends the call after an error. Its connection is closed, not reused.
    fn abort(&mut self) {
        self.judged = None;
        self.connection = None;
        self.permit = None;
    }
}

type BodyError<C> = <<C as Connection>::Body as Body>::Error;

impl<B: RequestBody, C: Connection> Body for CallBody<B, C> {
    type Data = Bytes;
    type Error = BodyError<C>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self.get_mut().0;
        let frame = this.poll_in_time(cx);
        let is_end_stream = this.is_end_stream();

        if let Some(judged) = &mut this.judged {
            // A failed request body also breaks the response, and so do too many pings. Neither is
            // the endpoint's fault.
            let is_error = matches!(frame, Poll::Ready(Some(Err(_))));
            if is_error
                && (this.upload.as_ref().is_some_and(Upload::has_failed)
                    || this.connection.as_ref().is_some_and(C::has_ping_complaint))
            {
                judged.excuse();
            }
            judged.observe(&frame, is_end_stream);
        }

        match &frame {
            Poll::Ready(None) => this.finish(),
            // Some readers check `is_end_stream` and never poll past the last frame.
            Poll::Ready(Some(Ok(_))) if is_end_stream => this.finish(),
            Poll::Ready(Some(Err(_))) => this.abort(),
            Poll::Ready(Some(Ok(_))) | Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0
            .incoming
            .as_ref()
            .map(Body::size_hint)
            .unwrap_or_default()
    }
}

impl<B: RequestBody> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl<B: RequestBody> fmt::Debug for ResponseBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseBody")
            .field("incoming", &self.0.0.incoming)
            .finish_non_exhaustive()
    }
}
