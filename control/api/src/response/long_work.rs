//! Does the long work of a request, such as encoding a large response, while another thread serves
//! the other requests.

use tokio::sync::Semaphore;

/// The maximum number of threads that do long work. More would take the processors from consensus,
/// and each may hold a large response.
const THREADS_MAX: usize = 8;

/// The threads for long work. Further work waits for one of them.
pub(crate) struct LongWork(Semaphore);

impl Default for LongWork {
    fn default() -> LongWork {
        LongWork(Semaphore::new(THREADS_MAX))
    }
}

impl LongWork {
    /// Runs work that may take many milliseconds.
    pub(crate) async fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        // The semaphore is never closed.
        let _thread = self.0.acquire().await;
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
