//! `Expect: 100-continue` from end to end: the body is requested from the client only after the
//! instance has asked for it (RFC 9110 section 10.1.1).
//!
//! An instance that refuses the request by its headers thus spares the client the upload.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::time::Sleep;

/// How long a body waits for an instance that ignores `Expect`.
const PATIENCE: Duration = Duration::from_secs(1);

const OPEN: u8 = 0;
const ASKED: u8 = 1;
const OVER: u8 = 2;

/// The final response has been sent without the body.
#[derive(Debug, thiserror::Error)]
#[error("the instance has responded without the request body")]
pub(crate) struct NotWanted;

/// Delays the request body until the instance asks for it.
pub(crate) struct Expectation {
    shared: Arc<Shared>,
    patience: Option<Pin<Box<Sleep>>>,
}

/// Reports the instance's `100 Continue` to the request body. Dropping it ends the body's wait.
pub(crate) struct Asked(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: AtomicU8,
    waker: AtomicWaker,
}

/// Creates the two connected halves.
pub(crate) fn expectation() -> (Expectation, Asked) {
    let shared = Arc::<Shared>::default();
    (
        Expectation {
            shared: Arc::clone(&shared),
            patience: None,
        },
        Asked(shared),
    )
}

impl Expectation {
    /// Waits until the instance asks for the body, or until `PATIENCE` has passed.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NotWanted>> {
        self.shared.waker.register(cx.waker());
        match self.shared.state.load(Relaxed) {
            ASKED => Poll::Ready(Ok(())),
            OVER => Poll::Ready(Err(NotWanted)),
            _ => {
                let patience = self
                    .patience
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(PATIENCE)));
                patience.as_mut().poll(cx).map(|()| {
                    self.shared.change(ASKED);
                    Ok(())
                })
            }
        }
    }
}

impl Asked {
    /// Returns a function that reports the instance's `100 Continue`.
    pub(crate) fn report(&self) -> impl Fn() + Clone + Send + Sync + use<> {
        let shared = Arc::clone(&self.0);
        move || shared.change(ASKED)
    }

    /// Returns whether the client was asked for the body.
    pub(crate) fn is_asked(&self) -> bool {
        self.0.state.load(Relaxed) == ASKED
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        self.0.change(OVER);
    }
}

impl Shared {
    fn change(&self, state: u8) {
        if self
            .state
            .compare_exchange(OPEN, state, Relaxed, Relaxed)
            .is_ok()
        {
            self.waker.wake();
        }
    }
}
