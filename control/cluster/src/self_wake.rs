//! Polls a connection again at once when it wakes itself.
//!
//! hyper passes messages and their bodies through channels, also within one task. The runtime takes such a wake-up for a
//! yield and wakes another thread, which costs more than the request.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::AcqRel};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// The most polls in a row, so that a future that really yields lets other tasks run.
const POLLS_MAX: usize = 4;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct Wakes {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

/// Waits for a future, which is polled again if it is woken during its poll.
pub fn absorb_self_wakes<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    poll_fn(move |context| {
        for _ in 0..POLLS_MAX {
            wakes.state.swap(POLLING, AcqRel);
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(output);
            }
            wakes.task.register(context.waker());
            if wakes.state.swap(IDLE, AcqRel) == POLLING {
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    /// Wakes itself a number of times before it is ready.
    fn yielding(mut times: usize) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let Some(left) = times.checked_sub(1) else { return Poll::Ready(()) };
            times = left;
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    #[tokio::test]
    async fn a_few_self_wakes_are_absorbed_and_no_wake_is_lost() {
        assert!(absorb_self_wakes(pin!(yielding(POLLS_MAX - 1))).now_or_never().is_some());
        assert!(absorb_self_wakes(pin!(yielding(POLLS_MAX))).now_or_never().is_none());
        absorb_self_wakes(pin!(yielding(100))).await;
        let (send, mut receive) = tokio::sync::mpsc::channel(1);
        let sender = std::thread::spawn(move || (0..10_000).try_for_each(|n| send.blocking_send(n)));
        absorb_self_wakes(pin!(async { while receive.recv().await.is_some() {} })).await;
        sender.join().unwrap().unwrap();
    }
}
