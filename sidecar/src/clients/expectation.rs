//! `Expect: 100-continue` from end to end: the body is requested from the client only after the
//! instance has asked for it (RFC 9110 section 10.1.1).
//!
//! An instance that refuses the request by its headers thus spares the client the upload.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::time::Sleep;

/// How long a body waits for an instance that ignores `Expect`.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

// The states of an expectation. It leaves `WAITING` once, and then never changes.
const WAITING: u8 = 0;
const CONTINUE: u8 = 1;
const NOT_WANTED: u8 = 2;

/// The final response has been sent without the body.
#[derive(Debug, thiserror::Error)]
#[error("the instance has responded without the request body")]
pub(crate) struct NotWanted;

/// Delays the request body until the instance asks for it.
pub(crate) struct Expectation {
    shared: Arc<Shared>,
    timer: Option<Pin<Box<Sleep>>>,
}

/// Reports the instance's `100 Continue` to the request body. Dropping it ends the body's wait.
pub(crate) struct ContinueSignal(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: AtomicU8,
    waker: AtomicWaker,
}

/// Creates the two connected halves.
pub(crate) fn expectation() -> (Expectation, ContinueSignal) {
    let shared = Arc::<Shared>::default();
    let expectation = Expectation {
        shared: Arc::clone(&shared),
        timer: None,
    };
    (expectation, ContinueSignal(shared))
}

impl Expectation {
    /// Waits until the instance asks for the body, or until `CONTINUE_TIMEOUT` has passed.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NotWanted>> {
        self.shared.waker.register(cx.waker());
        match self.shared.state.load(Relaxed) {
            CONTINUE => return Poll::Ready(Ok(())),
            NOT_WANTED => return Poll::Ready(Err(NotWanted)),
            _ => {}
        }

        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(CONTINUE_TIMEOUT)));
        ready!(timer.as_mut().poll(cx));
        self.shared.end_wait(CONTINUE);
        Poll::Ready(Ok(()))
    }
}

impl ContinueSignal {
    /// Returns a function that reports the instance's `100 Continue`.
    pub(crate) fn notifier(&self) -> impl Fn() + Clone + Send + Sync + use<> {
        let shared = Arc::clone(&self.0);
        move || shared.end_wait(CONTINUE)
    }

    /// Returns whether the client was asked for the body.
    pub(crate) fn is_sent(&self) -> bool {
        self.0.state.load(Relaxed) == CONTINUE
    }
}

impl Drop for ContinueSignal {
    fn drop(&mut self) {
        self.0.end_wait(NOT_WANTED);
    }
}

impl Shared {
    /// Sets the final state, unless there is one already.
    fn end_wait(&self, state: u8) {
        let changed = self
            .state
            .compare_exchange(WAITING, state, Relaxed, Relaxed);
        if changed.is_ok() {
            self.waker.wake();
        }
    }
}
