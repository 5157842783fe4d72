//! Runs the engine's tasks one after the other on one thread.
//!
//! A proposal or a heartbeat passes four tasks, and waking their threads costs more than the work. So when a task from
//! [`spawn`] wakes another such task, that one is polled next on the same thread. Woken from elsewhere, it is an ordinary task of
//! the runtime. Within [`run_inline`], the thread may also write the log.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// The most polls of tasks within one [`Scope`]. A proposal needs about ten.
const POLLS_MAX: usize = 64;

thread_local! {
    /// The tasks that were woken within a [`Scope`]; `None` outside of it.
    static WOKEN: RefCell<Option<VecDeque<Arc<Task>>>> = const { RefCell::new(None) };
    /// Whether the innermost [`Scope`] is that of [`run_inline`].
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Calls `is_done` and runs on this thread what that wakes, in turn, until it returns true or wakes nothing. This may block
/// the thread for a write to the log.
pub fn run_inline(mut is_done: impl FnMut() -> bool) {
    let mut scope = Scope::enter(true);
    loop {
        let is_done = is_done();
        if !scope.run_woken() || is_done {
            return;
        }
    }
}

/// Does some work, and then runs on this thread the tasks that it has woken.
pub(crate) fn then_run_woken<T>(work: impl FnOnce() -> T) -> T {
    let mut scope = Scope::enter(false);
    let output = work();
    scope.run_woken();
    output
}

/// Whether this thread is within [`run_inline`].
pub(crate) fn is_inline() -> bool {
    MAY_BLOCK.get()
}

/// Announces work that may keep this thread for many milliseconds. Another worker of the runtime takes over the tasks that
/// wait here, the sockets and the timers.
pub fn before_long_work() {
    let woken = WOKEN.with_borrow_mut(|woken| woken.as_mut().map(std::mem::take));
    woken.into_iter().flatten().for_each(|task| task.owner.wake());
    if let Ok(runtime) = Handle::try_current() {
        // A worker keeps its newest task for itself, and wakes another worker only for a second one.
        runtime.spawn(async {});
        runtime.spawn(async {});
    }
}

/// As [`tokio::spawn`], for a task that runs right after another such task that wakes it.
pub fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    spawn_task(future, false)
}

/// As [`spawn`], for a task that only looks at what the others have done. It runs after them, and so once.
pub(crate) fn spawn_observer<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    spawn_task(future, true)
}

fn spawn_task<F: Future<Output: Send> + Send + 'static>(future: F, is_observer: bool) -> JoinHandle<F::Output> {
    let (send, result) = oneshot::channel();
    // A panic belongs to the task, on whichever thread it runs. Nobody need wait for the result.
    let future = AssertUnwindSafe(future).catch_unwind();
    let future = future.map(|result| drop(send.send(result.map_err(|_| JoinError::Panicked)))).boxed();
    let owner =
        Owner(Arc::new(Task { state: Mutex::new(State::Waiting(future)), owner: AtomicWaker::new(), is_observer }));
    let task = tokio::spawn(poll_fn(move |context| {
        owner.0.owner.register(context.waker());
        then_run_woken(|| owner.0.poll())
    }));
    JoinHandle { result, task: task.abort_handle() }
}

/// The result of a task, which is there as soon as the task has ended. The engine relies on that: it panics if the first caller
/// that waits for its end gives up.
pub struct JoinHandle<T> {
    result: oneshot::Receiver<Result<T, JoinError>>,
    task: AbortHandle,
}

/// Why a task has no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// It panicked.
    #[error("the task panicked")]
    Panicked,
    /// It was aborted, or its runtime has stopped.
    #[error("the task was aborted")]
    Aborted,
}

impl<T> JoinHandle<T> {
    pub(crate) fn abort(&self) {
        self.task.abort();
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.result.poll_unpin(context).map(|result| result.unwrap_or(Err(JoinError::Aborted)))
    }
}

struct Task {
    state: Mutex<State>,
    /// Wakes the task of the runtime.
    owner: AtomicWaker,
    is_observer: bool,
}

enum State {
    Waiting(BoxFuture<'static, ()>),
    /// A thread has the future. `missed` tells it that another one wanted to poll it.
    Running {
        missed: bool,
    },
    Done,
}

impl Task {
    /// Polls the future, unless another thread does.
    fn poll(self: &Arc<Self>) -> Poll<()> {
        let mut future = {
            let mut state = self.state.lock();
            match std::mem::replace(&mut *state, State::Running { missed: false }) {
                State::Waiting(future) => future,
                State::Running { .. } => {
                    *state = State::Running { missed: true };
                    return Poll::Pending;
                }
                State::Done => {
                    *state = State::Done;
                    return Poll::Ready(());
                }
            }
        };
        let polled = future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))));
        let mut state = self.state.lock();
        match *state {
            State::Running { missed } if polled.is_pending() => {
                *state = State::Waiting(future);
                if missed {
                    self.owner.wake();
                }
                Poll::Pending
            }
            _ => {
                *state = State::Done;
                // Dropping the future may wake this task.
                drop(state);
                Poll::Ready(())
            }
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let queue = |woken: &RefCell<Option<VecDeque<Arc<Task>>>>| {
            let mut woken = woken.borrow_mut();
            let woken = woken.as_mut()?;
            if !woken.iter().any(|task| Arc::ptr_eq(task, self)) {
                let place = woken.partition_point(|task| self.is_observer || !task.is_observer);
                woken.insert(place, Arc::clone(self));
            }
            Some(())
        };
        // A thread that ends has no queue any more.
        if WOKEN.try_with(queue).ok().flatten().is_none() {
            self.owner.wake();
        }
    }
}

/// Drops the future with the task of the runtime; wakers within the future would keep it alive.
struct Owner(Arc<Task>);

impl Drop for Owner {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *self.0.state.lock(), State::Done);
        drop(state);
    }
}

/// The time in which this thread collects woken tasks. Those that are left go to the runtime.
struct Scope {
    polls_left: usize,
    is_outermost: bool,
    /// [`MAY_BLOCK`] outside of it.
    could_block: bool,
}

impl Scope {
    fn enter(may_block: bool) -> Self {
        let is_outermost = WOKEN.with_borrow(Option::is_none);
        if is_outermost {
            WOKEN.set(Some(VecDeque::new()));
        }
        Self { polls_left: POLLS_MAX, is_outermost, could_block: MAY_BLOCK.replace(may_block) }
    }

    /// Polls woken tasks until there is none; returns whether there was any.
    fn run_woken(&mut self) -> bool {
        let before = self.polls_left;
        while self.polls_left > 0
            && let Some(task) = WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front())
        {
            self.polls_left -= 1;
            if task.poll().is_ready() {
                task.owner.wake();
            }
        }
        self.polls_left < before
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        MAY_BLOCK.set(self.could_block);
        if self.is_outermost {
            WOKEN.take().into_iter().flatten().for_each(|task| task.owner.wake());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::mpsc;

    use super::*;

    type Question = oneshot::Sender<bool>;

    /// A task that answers whether it runs inline.
    fn answering() -> (mpsc::UnboundedSender<Question>, JoinHandle<usize>) {
        let (ask, mut questions) = mpsc::unbounded_channel::<Question>();
        let task = spawn(async move {
            let mut count = 0;
            while let Some(question) = questions.recv().await {
                question.send(is_inline()).unwrap();
                count += 1;
            }
            count
        });
        (ask, task)
    }

    async fn inline<F: Future>(future: F) -> F::Output {
        let (mut future, mut output) = (std::pin::pin!(future), None);
        run_inline(|| {
            output = future.as_mut().now_or_never();
            output.is_some()
        });
        match output {
            Some(output) => output,
            None => future.await,
        }
    }

    async fn ask(task: &mpsc::UnboundedSender<Question>) -> bool {
        let (question, answer) = oneshot::channel();
        task.send(question).unwrap();
        answer.await.unwrap()
    }

    #[tokio::test]
    async fn a_woken_task_runs_inline_only_within_the_scope() {
        let (questions, task) = answering();
        assert!(!ask(&questions).await);
        assert!(inline(ask(&questions)).await);
        assert!(!ask(&questions).await);
        inline(async { drop(questions) }).await;
        assert_eq!(task.now_or_never(), Some(Ok(3)), "a task that ends inline is joined at once");
    }

    #[tokio::test]
    async fn a_task_runs_right_after_the_one_that_wakes_it_and_may_not_block() {
        let (questions, _task) = answering();
        assert!(!ask(&questions).await);
        let asker = spawn(async move {
            let (question, mut answer) = oneshot::channel();
            // It is ready first, so the runtime would prefer it.
            let other = tokio::spawn(async move { answer.try_recv() });
            questions.send(question).unwrap();
            (other.await.unwrap(), inline(ask(&questions)).await, is_inline())
        });
        assert_eq!(asker.await.unwrap(), (Ok(false), true, false));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn other_tasks_and_timers_go_on_during_long_work() {
        let ((wake, woken), (end, ended)) = (oneshot::channel(), std::sync::mpsc::channel());
        let ((begin, begun), (wait, waits)) = (oneshot::channel(), oneshot::channel());
        let long = spawn(async move {
            begun.await.unwrap();
            wake.send(()).unwrap();
            before_long_work();
            ended.recv_timeout(Duration::from_secs(30))
        });
        let _other = spawn(async move {
            wait.send(()).unwrap();
            woken.await.unwrap();
            let timer = tokio::time::timeout(Duration::from_millis(1), std::future::pending::<()>());
            end.send(timer.await.is_err()).unwrap();
        });
        waits.await.unwrap();
        begin.send(()).unwrap();
        assert_eq!(long.await.unwrap(), Ok(true));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn no_wake_is_lost_between_threads() {
        let (questions, task) = answering();
        let askers = [true, true, false].map(|is_inline| {
            let questions = questions.clone();
            tokio::spawn(async move {
                for _ in 0..5000 {
                    let _ = if is_inline { inline(ask(&questions)).await } else { ask(&questions).await };
                }
            })
        });
        drop(questions);
        futures_util::future::try_join_all(askers).await.unwrap();
        assert_eq!(task.await.unwrap(), 15_000);
    }

    #[tokio::test]
    async fn a_panic_ends_the_task_and_not_the_caller() {
        let (wake, woken) = oneshot::channel();
        let task = spawn(async { assert!(woken.await.is_err() || !is_inline()) });
        tokio::task::yield_now().await;
        inline(async { wake.send(()).unwrap() }).await;
        assert_eq!(task.await, Err(JoinError::Panicked));
    }

    #[tokio::test]
    async fn a_task_that_never_rests_goes_back_to_the_runtime_and_can_be_aborted() {
        let ((wake, woken), (held, released)) = (oneshot::channel(), oneshot::channel::<()>());
        let task = spawn(async move {
            let _held = (held, woken.await);
            poll_fn(|context| {
                context.waker().wake_by_ref();
                Poll::<()>::Pending
            })
            .await;
        });
        tokio::task::yield_now().await;
        inline(async { wake.send(()).unwrap() }).await;
        task.abort();
        assert!(released.await.is_err());
        assert_eq!(task.await, Err(JoinError::Aborted));
    }
}
