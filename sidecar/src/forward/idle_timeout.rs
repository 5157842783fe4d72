//! Limits the time between two frames of a body. The total time is not limited.
//!
//! A timer exists only for a body that has to be waited for, and is set anew only when it fires. So
//! a pause is noticed after one to two times the limit.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// The instance stopped in the middle of its response.
#[derive(Debug, thiserror::Error)]
#[error("the instance sent nothing for {0:?}")]
pub(crate) struct Stalled(Duration);

/// The idle timeout of one body.
pub(super) struct IdleTimeout {
    max: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    moved: bool,
}

impl IdleTimeout {
    pub(super) fn new(max: Duration) -> IdleTimeout {
        IdleTimeout {
            max,
            timer: None,
            moved: false,
        }
    }

    /// Records that a frame has arrived, so that the idle time begins again.
    #[inline]
    pub(super) fn restart(&mut self) {
        self.moved = true;
    }

    /// Call it while the body has no frame. Resolves when that has lasted too long.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Stalled> {
        let max = self.max;
        let timer = self.timer.get_or_insert_with(|| {
            self.moved = false;
            Box::pin(tokio::time::sleep(max))
        });

        while timer.as_mut().poll(cx).is_ready() {
            if !std::mem::take(&mut self.moved) {
                return Poll::Ready(Stalled(max));
            }
            timer.as_mut().reset(Instant::now() + max);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_body_that_stands_still_is_stopped() {
        let mut pause = IdleTimeout::new(Duration::from_millis(5));
        for _ in 0..3 {
            pause.restart();
            assert!(
                std::future::poll_fn(|cx| Poll::Ready(pause.poll(cx)))
                    .await
                    .is_pending()
            );
        }
        let stalled = std::future::poll_fn(|cx| pause.poll(cx)).await;
        assert_eq!(stalled.to_string(), "the instance sent nothing for 5ms");
    }
}
