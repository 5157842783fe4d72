//! The owner of background tasks. Each task has a name, and none fails unnoticed.
//!
//! | Started with | After a panic | After a return |
//! | --- | --- | --- |
//! | [`Tasks::duty`] | failure | failure, which the owner ignores if it is stopping |
//! | [`Tasks::job`] | failure | nothing |
//! | [`Tasks::restarting`] | starts again | nothing |
//!
//! A failure ends the node: the task may have left shared state half changed, and a node that
//! serves without, say, the expiry of sessions is worse than one that its service manager restarts.
//! Tasks of a single connection or request are not listed here, because their client sees them fail.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::error;

/// The pause before a task starts again, so that a panic at its start does not flood the log.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// A task that the node needs has ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskFailure {
    /// It panicked.
    #[error("the task {task:?} panicked: {message}")]
    Panicked {
        /// Its name.
        task: &'static str,
        /// The message of the panic.
        message: String,
    },
    /// It returned, although it should run as long as the node.
    #[error("the task {task:?} ended unexpectedly")]
    Ended {
        /// Its name.
        task: &'static str,
    },
}

/// A group of tasks; clones share it.
#[derive(Clone, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    /// Where tasks run; without one, in the runtime that starts them.
    runtime: Option<Handle>,
    first_failure: watch::Sender<Option<TaskFailure>>,
}

impl Tasks {
    /// The same group, with new tasks in another runtime.
    #[must_use]
    pub fn on(&self, runtime: &Handle) -> Tasks {
        Tasks {
            runtime: Some(runtime.clone()),
            ..self.clone()
        }
    }

    /// Starts a task that runs until the node stops.
    pub fn duty(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.supervise(name, task.boxed(), Some(TaskFailure::Ended { task: name }));
    }

    /// Starts a task that may end earlier.
    pub fn job(&self, name: &'static str, task: impl Future<Output: Send> + Send + 'static) {
        self.supervise(name, task.map(drop).boxed(), None);
    }

    /// Starts a task that keeps no shared state and handles input from outside, which must not be
    /// able to end the node. `start` is called again after each panic.
    pub fn restarting<F>(&self, name: &'static str, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.job(name, async move {
            while let Err(panic) = AssertUnwindSafe(start().boxed()).catch_unwind().await {
                let reason = message_of(panic);
                error!(task = name, reason, "a task panicked; starting it again");
                tokio::time::sleep(RESTART_PAUSE).await;
            }
        });
    }

    /// Waits for the first failure.
    pub async fn failure(&self) -> TaskFailure {
        let mut failures = self.first_failure.subscribe();
        loop {
            if let Some(failure) = failures.borrow_and_update().clone() {
                return failure;
            }
            // The channel cannot close, because `self` owns the sender.
            let _ = failures.changed().await;
        }
    }

    /// Waits until all tasks have ended. The caller has told them to stop.
    pub async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    fn supervise(
        &self,
        name: &'static str,
        task: BoxFuture<'static, ()>,
        after_return: Option<TaskFailure>,
    ) {
        let first_failure = self.first_failure.clone();
        let supervised = async move {
            let Err(panic) = AssertUnwindSafe(task).catch_unwind().await else {
                if let Some(failure) = after_return {
                    record(&first_failure, failure);
                }
                return;
            };

            let message = message_of(panic);
            error!(task = name, reason = message, "a task panicked");
            let failure = TaskFailure::Panicked {
                task: name,
                message,
            };
            record(&first_failure, failure);
        };
        match &self.runtime {
            Some(runtime) => self.tracker.spawn_on(supervised, runtime),
            None => self.tracker.spawn(supervised),
        };
    }
}

/// Keeps the first failure, because later ones usually follow from it.
fn record(first: &watch::Sender<Option<TaskFailure>>, failure: TaskFailure) {
    first.send_modify(|first| _ = first.get_or_insert(failure));
}

fn message_of(panic: Box<dyn Any + Send>) -> String {
    match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(other) => (*other.downcast_ref::<&str>().unwrap_or(&"no message")).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    async fn broken() {
        panic!("injected");
    }

    #[tokio::test]
    async fn a_panic_of_a_duty_or_a_job_is_a_failure_with_its_name() {
        let duties = Tasks::default();
        duties.duty("duty", broken());
        let jobs = Tasks::default();
        jobs.job("job", broken());

        for (tasks, task) in [(duties, "duty"), (jobs, "job")] {
            let message = "injected".to_owned();
            assert_eq!(
                tasks.failure().await,
                TaskFailure::Panicked { task, message }
            );
        }
    }

    #[tokio::test]
    async fn a_job_may_return_and_a_duty_may_not() {
        let tasks = Tasks::default();
        tasks.job("job", async {});
        tasks.ended().await;
        assert_eq!(tasks.failure().now_or_never(), None);

        tasks.duty("duty", async {});
        assert_eq!(tasks.failure().await, TaskFailure::Ended { task: "duty" });
    }

    #[tokio::test]
    async fn a_restarting_task_runs_again_after_a_panic() {
        let tasks = Tasks::default();
        let starts = Arc::new(AtomicUsize::new(0));
        let counted = starts.clone();
        tasks.restarting("probe", move || {
            let earlier = counted.fetch_add(1, Ordering::Relaxed);
            async move { assert_ne!(earlier, 0, "injected") }
        });

        tasks.ended().await;
        assert_eq!(starts.load(Ordering::Relaxed), 2);
        assert_eq!(tasks.failure().now_or_never(), None);
    }
}
