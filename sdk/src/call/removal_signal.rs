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
use crate::snapshot::Member;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The halves of a stream, which different tasks may poll.
#[derive(Clone, Copy)]
pub(super) enum Half {
    Read,
    Write,
}

/// The waker of each half; none when the removal is due.
type Wakers = Mutex<Option<[Waker; 2]>>;

/// The stream's end of the signal. Dropping it ends the task.
#[derive(Debug)]
pub(super) struct RemovalSignal {
    wakers: Arc<Wakers>,
    task: JoinHandle<()>,
}

impl RemovalSignal {
    pub(super) fn start(destination: Destination, member: Arc<Member>, grace: Duration) -> Self {
        let not_polled_yet = [Waker::noop().clone(), Waker::noop().clone()];
        let wakers = Arc::new(Mutex::new(Some(not_polled_yet)));
        let task = tokio::spawn(signal_when_due(
            destination,
            member,
            grace,
            Arc::clone(&wakers),
        ));
        Self { wakers, task }
    }

    /// Fails if the removal is due. Otherwise the calling task is woken when it becomes due.
    pub(super) fn check(&self, half: Half, cx: &Context<'_>) -> io::Result<()> {
        let mut wakers = self.wakers.lock();
        let Some(wakers) = wakers.as_mut() else {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionReset,
                "the instance is in maintenance, or the registry no longer leads to it",
            ));
        };

        wakers[half as usize].clone_from(cx.waker());
        Ok(())
    }
}

async fn signal_when_due(
    destination: Destination,
    member: Arc<Member>,
    grace: Duration,
    wakers: Arc<Wakers>,
) {
    let mut removal = Removal::of(member.endpoint());
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if removal.is_due(destination.known_targets().as_deref(), grace) {
            break;
        }
    }

    tracing::warn!(
        service = &**destination.balancer.snapshot().service(),
        instance = member.endpoint().id(),
        "ended a connection to a removed instance, or to one in maintenance"
    );

    // Taking the wakers is the signal. The lock is released before the tasks wake.
    let waiting = wakers.lock().take();
    for waker in waiting.into_iter().flatten() {
        waker.wake();
    }
}

impl Drop for RemovalSignal {
    fn drop(&mut self) {
        self.task.abort();
    }
}
