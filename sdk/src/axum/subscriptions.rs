//! Ends the gRPC streams and server-sent events of a server that drains.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use http_body::Frame;
use tokio_util::sync::CancellationToken;

use crate::registration::QuietStream;

/// Makes the body of a subscription end when it is quiet after `draining` was cancelled, and at the
/// latest when `overdue` is.
pub(super) fn end_when_quiet(
    response: Response,
    method: &Method,
    draining: &CancellationToken,
    overdue: &CancellationToken,
) -> Response {
    let quiet = QuietStream::of(method, response.headers(), draining);
    match quiet.map(|quiet| quiet.at_the_latest(overdue)) {
        Some(quiet) => response.map(|body| Body::new(Subscription { body, quiet })),
        None => response,
    }
}

struct Subscription {
    body: Body,
    quiet: QuietStream,
}

impl http_body::Body for Subscription {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let end = if let Poll::Ready(end) = self.quiet.poll_overdue(cx) {
            end
        } else if let Poll::Ready(mut frame) = Pin::new(&mut self.body).poll_frame(cx) {
            if let Some(Ok(frame)) = &mut frame {
                self.quiet.pass(frame);
            }
            return Poll::Ready(frame);
        } else {
            std::task::ready!(self.quiet.poll_end(cx))
        };

        // Dropping the handler's stream tells it that the subscription is over.
        self.body = Body::empty();
        Poll::Ready(end.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
