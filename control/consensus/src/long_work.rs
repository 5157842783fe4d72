//! Keeps heartbeats and timers going while an entry takes long to apply.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Does work that may take many milliseconds. Another thread takes over the tasks of this worker
/// meanwhile, if the runtime has threads.
pub fn long_work<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_and_timers_go_on_during_long_work() {
        let (end, ended) = std::sync::mpsc::channel();
        let long = tokio::spawn(async move {
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                end.send(())
            });
            long_work(|| ended.recv_timeout(Duration::from_secs(30)))
        });
        assert_eq!(long.await.unwrap(), Ok(()));
    }
}
