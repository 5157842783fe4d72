//! Does the long work of a request, such as encoding a large response, while another thread serves
//! the other requests.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::response::unread::UnreadBodies;

/// The maximum number of threads that do long work. More would take the processors from consensus,
/// and each may hold a large response.
const THREADS_MAX: usize = 8;

/// The threads for long work. Further work waits for one of them.
pub(crate) struct LongWork {
    threads: Semaphore,
    unread: Arc<UnreadBodies>,
}

impl LongWork {
    pub(crate) fn new(unread: Arc<UnreadBodies>) -> LongWork {
        LongWork {
            threads: Semaphore::new(THREADS_MAX),
            unread,
        }
    }

    /// Encodes a response. With an expected `size` in bytes it is a large one, which waits for room
    /// among the unread responses.
    pub(crate) async fn encode<T>(&self, size: Option<usize>, work: impl FnOnce() -> T) -> T {
        let Some(size) = size else {
            return work();
        };
        Box::pin(async {
            let _turn = self.unread.room_for(size).await;
            self.run(work).await
        })
        .await
    }

    /// Runs work that may take many milliseconds.
    pub(crate) async fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed.
        let _thread = self.threads.acquire().await;
        callboard_cluster::long_work(work)
    }

    /// As [`Self::run`] if the work is long. Short work costs less than the change of threads.
    pub(crate) async fn run_if<T>(&self, is_long: bool, work: impl FnOnce() -> T) -> T {
        if is_long {
            Box::pin(self.run(work)).await
        } else {
            work()
        }
    }
}
