//! Lets blocking queries respond a few at a time.
//!
//! Thousands wake together, and each may encode and send hundreds of kilobytes. If all were ready
//! to run at once, the heartbeats of the cluster would wait behind them for seconds, and it would
//! lose its leader.

use tokio::sync::Semaphore;

/// The maximum number of responses that are ready to run.
const READY_MAX: usize = 32;

/// The queue of responses.
pub(crate) struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Semaphore::new(READY_MAX))
    }
}

impl Turns {
    /// Waits behind earlier responses and all other work. The turn lasts until the caller waits
    /// again.
    pub(crate) async fn wait(&self) {
        // The semaphore is never closed.
        let _place = self.0.acquire().await;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn other_work_overtakes_a_crowd_of_answers() {
        let turns = Arc::new(Turns::default());
        let answered = Arc::new(AtomicUsize::new(0));
        let mut crowd = JoinSet::new();
        for _ in 0..5000 {
            let turns = turns.clone();
            let answered = answered.clone();
            crowd.spawn(async move {
                turns.wait().await;
                answered.fetch_add(1, Relaxed);
            });
        }
        let before = tokio::spawn(async move { answered.load(Relaxed) })
            .await
            .unwrap();
        assert!(before <= READY_MAX, "{before} answers came first");
        assert_eq!(crowd.join_all().await.len(), 5000);
    }
}
