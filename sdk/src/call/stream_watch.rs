//! Runs the [`ServerWatch`] of a response that may stay open, in the task that reads it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::{Instant, Sleep, sleep};

use super::server_watch::{Ending, LOOK_EVERY, ServerWatch};
use super::targets::Targets;

#[derive(Debug)]
pub(super) struct StreamWatch {
    pub(super) server: ServerWatch,
    /// None for a response with a length, which is not watched.
    pub(super) targets: Option<Targets>,
    /// Starts when the stream first has to wait.
    timer: Option<Pin<Box<Sleep>>>,
}

impl StreamWatch {
    pub(super) fn new(server: ServerWatch, targets: Option<Targets>) -> Self {
        Self {
            server,
            targets,
            timer: None,
        }
    }

    /// Resolves when the stream should end.
    pub(super) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Ending> {
        let Some(targets) = &self.targets else {
            return Poll::Pending;
        };
        // Another executor may read a body, and has no timer.
        if self.timer.is_none() && tokio::runtime::Handle::try_current().is_err() {
            return Poll::Pending;
        }

        loop {
            let timer = self
                .timer
                .get_or_insert_with(|| Box::pin(sleep(LOOK_EVERY)));
            ready!(timer.as_mut().poll(cx));
            timer.as_mut().reset(Instant::now() + LOOK_EVERY);
            if let Some(ending) = self.server.look(targets.known().as_deref(), None) {
                return Poll::Ready(ending);
            }
        }
    }
}
