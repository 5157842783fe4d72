//! The last problems that a node has found, so that a scrape neither waits long for the judge nor
//! runs it often.

use std::sync::Arc;
use std::time::{Duration, Instant};

use callboard_diagnosis::problems::Problem;
use parking_lot::Mutex;

/// How long a result is used.
const FRESH_FOR: Duration = Duration::from_secs(2);
/// How long a scrape waits for a new result. A later one serves the next scrape.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// After how long a result is not used even in place of a late one. A node judges only at times, so
/// its last result may be about an outage that is long over.
const OUTDATED_AFTER: Duration = Duration::from_secs(150);

/// Problems, and when they were found.
type TimedProblems = (Instant, Arc<[Problem]>);

/// The last result.
#[derive(Default)]
pub struct ProblemCache {
    last: Arc<Mutex<Option<TimedProblems>>>,
    /// When the judge last finished. Locked while it runs.
    judged: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl ProblemCache {
    /// Returns the last result, after running `judge` if that is due.
    pub async fn get(
        &self,
        judge: impl Future<Output = Vec<Problem>> + Send + 'static,
    ) -> Option<Arc<[Problem]>> {
        if let Ok(mut judged) = Arc::clone(&self.judged).try_lock_owned()
            && judged.is_none_or(|at| at.elapsed() >= FRESH_FOR)
        {
            let last = Arc::clone(&self.last);
            tokio::spawn(async move {
                let problems = judge.await;
                *last.lock() = Some((Instant::now(), problems.into()));
                *judged = Some(Instant::now());
            });
        }

        // The lock is free again once the judge has finished, whichever call has started it.
        drop(tokio::time::timeout(WAIT_MAX, self.judged.lock()).await);
        let (at, problems) = self.last.lock().clone()?;
        (at.elapsed() < OUTDATED_AFTER).then_some(problems)
    }
}
