//! A future that runs to its end even if its caller gives it up, without the cost of a task in the usual case.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// Runs in the caller's task, and in one of its own once it is dropped.
pub(super) struct RunToEnd<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send> RunToEnd<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> RunToEnd<T> {
        RunToEnd(Some(future.boxed()))
    }
}

impl<T: Send> Future for RunToEnd<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Taken, so that a future that panics is not continued.
        let mut future = self.0.take().expect("a future is not polled after its end");
        let polled = future.poll_unpin(context);
        self.0 = polled.is_pending().then_some(future);
        polled
    }
}

impl<T: Send> Drop for RunToEnd<T> {
    fn drop(&mut self) {
        // Without a runtime, the process is ending.
        if let Some(future) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_future_goes_on_when_it_is_given_up() {
        assert_eq!(RunToEnd::new(async { 1 }).now_or_never(), Some(1));
        let ((wake, woken), (end, ended)) = (oneshot::channel(), oneshot::channel());
        assert_eq!(RunToEnd::new(async { end.send(woken.await) }).now_or_never(), None);
        wake.send(2).unwrap();
        assert_eq!(ended.await, Ok(Ok(2)));
    }
}
