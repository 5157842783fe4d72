//! Tells whether reqwest has begun to send a request. Its errors cannot tell, because after a
//! redirect they concern another request.
//!
//! A connection must look at the body before it writes the head, which announces that body. So a
//! request whose body was dropped unseen has reached no server.

use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use tokio::sync::watch;

/// How far a request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// A later middleware has it, or has replaced its body.
    Middleware,
    /// reqwest has asked for the size of the body, and waits for a connection.
    Connecting,
    Sending,
    /// The endpoint may have responded with a redirect, so that an error concerns a later request.
    Redirected,
}

/// A body that reports its stage.
pub(super) struct Observed<B> {
    body: B,
    stage: watch::Sender<Stage>,
}

/// The observer's end.
pub(super) struct Progress(watch::Receiver<Stage>);

pub(super) fn observe<B>(body: B) -> (Observed<B>, Progress) {
    let (stage, receiver) = watch::channel(Stage::Middleware);
    (Observed { body, stage }, Progress(receiver))
}

impl Progress {
    pub(super) fn stage(&self) -> Stage {
        *self.0.borrow()
    }

    /// Returns how far a failed or cancelled request has come. reqwest may still hold its body and
    /// send it, so this waits until the sending has begun or the body is dropped.
    pub(super) async fn final_stage(&mut self) -> Stage {
        self.until(Stage::Sending).await
    }

    /// Waits until a stage is reached or the body is dropped, and returns the stage then.
    pub(super) async fn until(&mut self, wanted: Stage) -> Stage {
        let reached = self
            .0
            .wait_for(|stage| *stage >= wanted)
            .await
            .map(|stage| *stage);
        reached.unwrap_or_else(|_body_dropped| self.stage())
    }
}

impl<B> Observed<B> {
    /// Advances to a stage; never goes back.
    fn reach(&self, next: Stage) {
        self.stage.send_if_modified(|stage| {
            let is_later = next > *stage;
            if is_later {
                *stage = next;
            }
            is_later
        });
    }
}

impl<B: Body + Unpin> Body for Observed<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        self.reach(Stage::Sending);
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.reach(Stage::Sending);
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.reach(Stage::Connecting);
        self.body.size_hint()
    }
}
