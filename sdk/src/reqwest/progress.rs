//! Tells whether reqwest has begun to send a request. Its errors cannot tell, because after a
//! redirect they concern another request.
//!
//! A connection must look at the body before it writes the head, which announces that body. So a
//! request whose body was dropped unseen has reached no server.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;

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
    state: Arc<Mutex<State>>,
}

/// The observer's end.
pub(super) struct Progress(Arc<Mutex<State>>);

struct State {
    stage: Stage,
    connecting_since: Option<Instant>,
    is_dropped: bool,
    /// The task in [`Progress::final_stage`]. A request that succeeds wakes no task.
    waiter: Option<Waker>,
}

impl State {
    fn is_final(&self) -> bool {
        self.is_dropped || self.stage >= Stage::Sending
    }
}

pub(super) fn observe<B>(body: B) -> (Observed<B>, Progress) {
    let state = Arc::new(Mutex::new(State {
        stage: Stage::Middleware,
        connecting_since: None,
        is_dropped: false,
        waiter: None,
    }));
    let progress = Progress(Arc::clone(&state));
    (Observed { body, state }, progress)
}

impl Progress {
    pub(super) fn stage(&self) -> Stage {
        self.0.lock().stage
    }

    /// Returns how far a failed or cancelled request has come. reqwest may still hold its body and
    /// send it, so this waits until the sending has begun or the body is dropped.
    pub(super) async fn final_stage(&self) -> Stage {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            if state.is_final() {
                return Poll::Ready(state.stage);
            }
            state.waiter = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Returns the timeout if reqwest waits longer than that for a connection. It may return none
    /// long after the connection was made.
    pub(super) async fn connect_timed_out(&self, timeout: Option<Duration>) -> Option<Duration> {
        let timeout = timeout?;
        let mut left = timeout;
        loop {
            tokio::time::sleep(left).await;

            let state = self.0.lock();
            if state.is_final() {
                return None;
            }
            // The time in later middlewares does not count.
            let waited = state.connecting_since.map(|since| since.elapsed());
            if waited.is_some_and(|waited| waited >= timeout) {
                return Some(timeout);
            }
            left = timeout - waited.unwrap_or_default();
        }
    }
}

impl<B> Observed<B> {
    /// Advances to a stage; never goes back.
    fn reach(&self, next: Stage) {
        self.change(|state| {
            if state.stage < next && next == Stage::Connecting {
                state.connecting_since = Some(Instant::now());
            }
            state.stage = state.stage.max(next);
        });
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);

        let waiter = state.waiter.take();
        drop(state);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }
}

impl<B> Drop for Observed<B> {
    fn drop(&mut self) {
        self.change(|state| state.is_dropped = true);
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::Empty;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn the_connect_timeout_begins_after_the_later_middlewares() {
        let (body, progress) = observe(Empty::<Bytes>::new());
        let begun = Instant::now();
        let in_middleware = Duration::from_secs(5);
        let sending = async {
            tokio::time::sleep(in_middleware).await;
            body.size_hint()
        };

        let (timed_out, _) = tokio::join!(progress.connect_timed_out(Some(TIMEOUT)), sending);
        assert_eq!(timed_out, Some(TIMEOUT));
        assert_eq!(begun.elapsed(), in_middleware + TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_being_sent_has_no_connect_timeout() {
        let (body, progress) = observe(Empty::<Bytes>::new());
        body.size_hint();
        body.is_end_stream();
        assert_eq!(progress.connect_timed_out(Some(TIMEOUT)).await, None);
        assert_eq!(progress.final_stage().await, Stage::Sending);
    }

    #[tokio::test(start_paused = true)]
    async fn the_stage_is_final_when_the_body_is_dropped() {
        let (body, progress) = observe(Empty::<Bytes>::new());
        body.size_hint();
        tokio::spawn(async move { drop(body) });
        assert_eq!(progress.final_stage().await, Stage::Connecting);
    }
}
