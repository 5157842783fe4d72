//! Fails the reads and writes of a connection when its [`ServerWatch`] says that it should end.
//!
//! A task does the looks, because a pool does not poll its idle connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::server_watch::{Carried, Ending, LOOK_EVERY, ServerWatch};
use super::targets::Targets;
use crate::snapshot::Member;

/// The halves of a stream, which different tasks may poll.
#[derive(Clone, Copy)]
pub(super) enum Half {
    Read,
    Write,
}

#[derive(Debug)]
struct Shared {
    /// The waker of each half, until the connection ends.
    wakers: Mutex<Result<[Waker; 2], Ending>>,
    /// Whether data has arrived since the last look.
    has_heard: AtomicBool,
}

/// The stream's end of the signal. Dropping it ends the task.
#[derive(Debug)]
pub(super) struct EndSignal {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl EndSignal {
    pub(super) fn start(targets: Targets, member: Arc<Member>, grace: Duration) -> Self {
        let not_polled_yet = [Waker::noop().clone(), Waker::noop().clone()];
        let shared = Arc::new(Shared {
            wakers: Mutex::new(Ok(not_polled_yet)),
            has_heard: AtomicBool::new(false),
        });
        let task = tokio::spawn(signal_the_end(targets, member, grace, Arc::clone(&shared)));
        Self { shared, task }
    }

    /// Notes that data has arrived.
    pub(super) fn heard(&self) {
        self.shared.has_heard.store(true, Relaxed);
    }

    /// Fails if the connection has ended. Otherwise the calling task is woken when it does.
    pub(super) fn check(&self, half: Half, cx: &Context<'_>) -> io::Result<()> {
        match &mut *self.shared.wakers.lock() {
            Ok(wakers) => wakers[half as usize].clone_from(cx.waker()),
            Err(ending) => return Err(io::Error::new(io::ErrorKind::ConnectionReset, *ending)),
        }
        Ok(())
    }
}

async fn signal_the_end(
    targets: Targets,
    member: Arc<Member>,
    grace: Duration,
    shared: Arc<Shared>,
) {
    let mut server = ServerWatch::new(member, Carried::Bytes);
    let ending = loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if shared.has_heard.swap(false, Relaxed) {
            server.heard();
        }
        if let Some(ending) = server.look(targets.known().as_deref(), Some(grace)) {
            break ending;
        }
    };

    tracing::warn!(
        service = &**targets.balancer.snapshot().service(),
        instance = server.endpoint().id(),
        reason = %ending,
        "ended a connection"
    );

    // The lock is released before the tasks wake.
    let waiting = std::mem::replace(&mut *shared.wakers.lock(), Err(ending));
    for waker in waiting.into_iter().flatten() {
        waker.wake();
    }
}

impl Drop for EndSignal {
    fn drop(&mut self) {
        self.task.abort();
    }
}
