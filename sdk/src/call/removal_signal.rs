//! Fails the reads and writes of a stream when its [`Removal`] is due.
//!
//! A task does the checks, because a pool does not poll its idle connections.

use std::io;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::destination::Destination;
use super::removal::Removal;
use crate::catalog::Member;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The halves of a stream, which different tasks may poll.
#[derive(Clone, Copy)]
pub(super) enum Half {
    Read,
    Write,
}

/// The stream's end of the signal. Dropping it ends the task.
#[derive(Debug)]
pub(super) struct RemovalSignal {
    /// The waker of each half; none when the removal is due.
    wakers: Arc<Mutex<Option<[Waker; 2]>>>,
    task: JoinHandle<()>,
}

impl RemovalSignal {
    pub(super) fn start(destination: Destination, member: Arc<Member>, grace: Duration) -> Self {
        let wakers = Arc::new(Mutex::new(Some([
            Waker::noop().clone(),
            Waker::noop().clone(),
        ])));
        let waiting = Arc::clone(&wakers);
        let task = tokio::spawn(async move {
            let mut removal = Removal::of(member.endpoint());
            loop {
                tokio::time::sleep(CHECK_EVERY).await;
                if removal.is_due(destination.known_targets().as_deref(), grace) {
                    break;
                }
            }
            let snapshot = destination.balancer.snapshot();
            let instance = member.endpoint().id();
            tracing::warn!(
                service = &**snapshot.service(),
                instance,
                "ended a connection to a removed instance"
            );
            let wakers = waiting.lock().take();
            wakers.into_iter().flatten().for_each(Waker::wake);
        });
        Self { wakers, task }
    }

    /// Fails if the removal is due. Otherwise the calling task is woken then.
    pub(super) fn check(&self, half: Half, cx: &Context<'_>) -> io::Result<()> {
        let removed = || {
            io::Error::new(
                io::ErrorKind::ConnectionReset,
                "the registry no longer leads to this instance",
            )
        };
        self.wakers.lock().as_mut().ok_or_else(removed)?[half as usize].clone_from(cx.waker());
        Ok(())
    }
}

impl Drop for RemovalSignal {
    fn drop(&mut self) {
        self.task.abort();
    }
}
