//! A thread with its own small runtime, which sends heartbeats while the application's runtime is busy.
//!
//! A heartbeat must not be late because the application computes on its runtime; a stuck application is reported by the
//! heartbeat (`runtime_watchdog`), not by its absence. There is one thread per client, from its first registration
//! until the client and all its registrations are gone.

use std::io;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::net::Tasks;

/// Runs tasks on its own thread. When it is dropped, running tasks finish first.
#[derive(Debug)]
pub(crate) struct HeartbeatThread {
    handle: Handle,
    busy: Tasks,
    _end: DropGuard,
}

impl HeartbeatThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// When the system refuses a thread, or the resources for its runtime.
    pub(crate) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (busy, end) = (Tasks::default(), CancellationToken::new());
        let (waiting, ending) = (busy.clone(), end.clone());
        std::thread::Builder::new().name("callboard-beat".into()).spawn(move || {
            runtime.block_on(async {
                ending.cancelled().await;
                waiting.wait().await;
            });
        })?;
        Ok(Self { handle, busy, _end: end.drop_guard() })
    }

    pub(crate) fn runtime(&self) -> Handle {
        self.handle.clone()
    }

    /// Runs a task on the thread; `tasks` counts it too.
    pub(crate) fn spawn(&self, tasks: &Tasks, task: impl Future<Output = ()> + Send + 'static) {
        let busy = self.busy.begin();
        tasks.spawn_on(&self.handle, async move {
            task.await;
            drop(busy);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_needs_no_other_runtime_and_finishes_its_tasks() {
        let (thread, tasks) = (HeartbeatThread::start().unwrap(), Tasks::default());
        let (sender, receiver) = std::sync::mpsc::channel();
        let (open, gate) = tokio::sync::oneshot::channel::<()>();
        thread.spawn(&tasks, async move {
            sender.send(std::thread::current().name().map(str::to_owned)).unwrap();
            gate.await.unwrap();
            sender.send(None).unwrap();
        });
        assert_eq!(receiver.recv().unwrap().as_deref(), Some("callboard-beat"));
        drop(thread);
        open.send(()).unwrap();
        assert_eq!(receiver.recv().unwrap(), None);
    }
}
