//! Background tasks, counted so that a shutdown can wait for their end.

use std::pin::Pin;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Starts tasks and counts them; clones count together.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tasks(watch::Sender<usize>);

/// All tasks have one type, because tokio's code for tasks is compiled for each type: an eighth of the code of this crate.
type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A task that has not ended.
#[derive(Debug)]
pub(crate) struct Running(watch::Sender<usize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.send_modify(|running| *running -= 1);
    }
}

impl Tasks {
    /// Counts a task until the returned value is dropped.
    pub(crate) fn begin(&self) -> Running {
        self.0.send_modify(|running| *running += 1);
        Running(self.0.clone())
    }

    /// Runs a task on the current runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(&Handle::current(), task);
    }

    /// Runs a task on the current runtime until it ends or the token is cancelled.
    pub(crate) fn spawn_until(&self, end: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
        let end = end.clone();
        self.spawn(async move {
            end.run_until_cancelled(task).await;
        });
    }

    /// Runs a task on a runtime.
    pub(crate) fn spawn_on(&self, runtime: &Handle, task: impl Future<Output = ()> + Send + 'static) {
        self.start(runtime, Box::pin(task));
    }

    fn start(&self, runtime: &Handle, task: BoxedTask) {
        let running = self.begin();
        runtime.spawn(async move {
            task.await;
            drop(running);
        });
    }

    /// Runs a function on a thread on which it may block.
    pub(crate) fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
        let running = self.begin();
        tokio::task::spawn_blocking(move || {
            work();
            drop(running);
        })
    }

    /// Waits until no task is running.
    pub(crate) async fn wait(&self) {
        // Cannot fail, because `self` keeps the channel open.
        let _ = self.0.subscribe().wait_for(|running| *running == 0).await;
    }
}

/// Runs a task that is not counted.
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task: BoxedTask = Box::pin(task);
    tokio::spawn(task);
}
