//! Background tasks, counted so that a shutdown can wait for their end. A panic is logged.

use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, Location, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::runtime_thread::RuntimeThread;

/// Starts tasks and counts them; clones count together.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tasks {
    running: watch::Sender<usize>,
    /// Without a thread, a task runs on the runtime that starts it.
    thread: Option<Arc<RuntimeThread>>,
}

/// All tasks have one type, because tokio's code for tasks is compiled for each type. With a type
/// per task, that would be an eighth of the code of this crate.
type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A task that has not ended. It keeps its thread alive.
#[derive(Debug)]
struct Running(Tasks);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.send_modify(|running| *running -= 1);
    }
}

impl Tasks {
    /// Returns a clone whose tasks run on a new thread. The thread ends after its last task and the
    /// last clone.
    ///
    /// # Errors
    /// When the system refuses a thread, or the resources for its runtime.
    pub(crate) fn on_new_thread(&self, name: &str) -> io::Result<Self> {
        Ok(Self {
            running: self.running.clone(),
            thread: Some(Arc::new(RuntimeThread::start(name)?)),
        })
    }

    /// Returns a clone whose tasks run on the runtime that starts them, and stop when that does.
    pub(crate) fn on_current_runtime(&self) -> Self {
        Self {
            running: self.running.clone(),
            thread: None,
        }
    }

    /// Polls a future in the context of the thread's runtime, if there is a thread. The sockets,
    /// timers and tasks that the future creates then belong to that runtime.
    pub(crate) async fn adopt<F: Future>(&self, mut future: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| {
            let _entered = self.thread.as_ref().map(|thread| thread.handle.enter());
            future.as_mut().poll(cx)
        })
        .await
    }

    fn begin(&self) -> Running {
        self.running.send_modify(|running| *running += 1);
        Running(self.clone())
    }

    fn runtime(&self) -> Handle {
        self.thread
            .as_ref()
            .map_or_else(Handle::current, |thread| thread.handle.clone())
    }

    /// Runs a task.
    #[track_caller]
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.start(Box::pin(task));
    }

    /// Runs a task until it ends or the token is cancelled.
    #[track_caller]
    pub(crate) fn spawn_until(
        &self,
        end: &CancellationToken,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let end = end.clone();
        self.spawn(async move {
            end.run_until_cancelled(task).await;
        });
    }

    #[track_caller]
    fn start(&self, task: BoxedTask) {
        let origin = Location::caller();
        let running = self.begin();
        self.runtime().spawn(async move {
            if panics(task).await {
                tracing::error!(
                    task = %origin,
                    "a background task panicked, so its watch or registration is no longer kept \
                     up to date; restart the process"
                );
            }
            drop(running);
        });
    }

    /// Runs a function on a thread on which it may block.
    pub(crate) fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
        let running = self.begin();
        self.runtime().spawn_blocking(move || {
            work();
            drop(running);
        })
    }

    /// Waits until no task is running.
    pub(crate) async fn wait(&self) {
        // Cannot fail, because `self` keeps the channel open.
        let _ = self
            .running
            .subscribe()
            .wait_for(|running| *running == 0)
            .await;
    }
}

/// Runs a task to its end, and returns whether that was a panic.
async fn panics(mut task: BoxedTask) -> bool {
    poll_fn(
        |cx| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx))) {
            Ok(polled) => polled.map(|()| false),
            // The panic hook has reported the message.
            Err(_message) => Poll::Ready(true),
        },
    )
    .await
}

/// Runs a task that is not counted.
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task: BoxedTask = Box::pin(task);
    tokio::spawn(task);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_told_from_a_return() {
        assert!(!panics(Box::pin(tokio::task::yield_now())).await);
        assert!(panics(Box::pin(async { panic!("on purpose") })).await);
    }

    #[test]
    fn a_thread_needs_no_other_runtime_and_finishes_its_tasks() {
        let tasks = Tasks::default().on_new_thread("own").unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let (open, gate) = tokio::sync::oneshot::channel::<()>();
        tasks.spawn(async move {
            sender
                .send(std::thread::current().name().map(str::to_owned))
                .unwrap();
            gate.await.unwrap();
            sender.send(None).unwrap();
        });
        assert_eq!(receiver.recv().unwrap().as_deref(), Some("own"));
        drop(tasks);
        open.send(()).unwrap();
        assert_eq!(receiver.recv().unwrap(), None);
    }
}
