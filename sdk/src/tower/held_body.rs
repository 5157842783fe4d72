//! A body that holds a guard while it is read, such as the pick of an endpoint or a counted
//! request.
//!
//! The guard is dropped at the end of the body, at its error, or with the body. Used by the layers.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};

use crate::balance::PickGuard;
use crate::call::{JudgedBody, ResponseClassifier};
use crate::endpoint::Outcome;

/// A guard of a [`HeldBody`].
pub trait Hold {
    /// Called when the body failed, before the guard is dropped.
    fn broke(&mut self) {}

    /// Called with the outcome of the call: at once if the head of its response tells it, else at
    /// the end of the body.
    fn ended(&mut self, outcome: Outcome) {
        let _ = outcome;
    }

    /// Called at the head of a response whose outcome is known only at its end, as with gRPC.
    fn began(&mut self) {}
}

impl Hold for PickGuard {
    fn broke(&mut self) {
        self.record(Outcome::Failed);
    }

    fn ended(&mut self, outcome: Outcome) {
        self.record(outcome);
    }

    fn began(&mut self) {
        self.answered();
    }
}

/// A body that holds a guard until it ends.
#[derive(Debug)]
pub struct HeldBody<B, G> {
    body: B,
    guard: Option<G>,
    /// Whether the outcome is in the trailers, which have not come yet.
    awaits_status: bool,
    /// Takes the place of the guard in a call to an endpoint.
    judged: Option<JudgedBody>,
}

impl<B: Body, G> HeldBody<B, G> {
    /// Wraps a body. Drops the guard immediately when there is nothing to read.
    pub fn new(body: B, guard: G) -> Self {
        let guard = (!body.is_end_stream()).then_some(guard);
        Self {
            body,
            guard,
            awaits_status: false,
            judged: None,
        }
    }

    /// Wraps the body of an endpoint's response.
    #[cfg(feature = "tower")]
    pub(super) fn judged(body: B, judged: JudgedBody) -> Self {
        let judged = (!body.is_end_stream()).then_some(judged);
        Self {
            body,
            guard: None,
            awaits_status: false,
            judged,
        }
    }
}

impl<B: Body, G: Hold> HeldBody<B, G> {
    /// Records the outcome of a response, by its head or else by its end, and holds the guard until
    /// then.
    #[cfg(feature = "tower")]
    pub(crate) fn classify(response: http::Response<B>, mut guard: G) -> http::Response<Self> {
        // The status of a gRPC call is in its trailers, which cannot follow a body that has ended.
        let outcome = match ResponseClassifier::Http.head(&response) {
            None if response.body().is_end_stream() => ResponseClassifier::Grpc.end(None),
            outcome => outcome,
        };
        match outcome {
            Some(outcome) => guard.ended(outcome),
            None => guard.began(),
        }

        response.map(|body| Self {
            awaits_status: outcome.is_none(),
            ..Self::new(body, guard)
        })
    }

    /// Drops the guard at the end of the body, and gives it the outcome if the head had none.
    fn end(&mut self, trailers: Option<&HeaderMap>) {
        self.judged = None;
        let outcome = ResponseClassifier::Grpc
            .end(trailers)
            .filter(|_| self.awaits_status);
        if let (Some(mut guard), Some(outcome)) = (self.guard.take(), outcome) {
            guard.ended(outcome);
        }
    }
}

impl<B: Body + Unpin, G: Hold + Unpin> Body for HeldBody<B, G> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let this = self.get_mut();
        let frame = Pin::new(&mut this.body).poll_frame(cx);
        if let Some(judged) = &mut this.judged {
            judged.observe(&frame, this.body.is_end_stream());
        }

        match &frame {
            Poll::Ready(Some(Err(_))) => {
                this.judged = None;
                if let Some(mut guard) = this.guard.take() {
                    guard.broke();
                }
            }
            Poll::Ready(None) => this.end(None),
            // Some readers check `is_end_stream` and never poll past the last frame.
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() || this.body.is_end_stream() => {
                this.end(frame.trailers_ref());
            }
            Poll::Ready(Some(Ok(_))) | Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
