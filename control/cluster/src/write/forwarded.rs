//! Counts the writes of other nodes that this server is executing, so that a planned stop can wait
//! for them.
//!
//! A client agent has no log in which it could look for a write whose response was lost. If the
//! connection closed under such a write, the agent's client would get an error.

use std::time::Duration;

use tokio::sync::watch;

/// After this long without a write, the other nodes are taken to know the new leader.
const QUIET: Duration = Duration::from_millis(250);

/// The number of writes in progress.
#[derive(Default)]
pub(crate) struct ForwardedWrites(watch::Sender<usize>);

/// A write in progress.
pub(crate) struct InProgress<'a>(&'a ForwardedWrites);

impl ForwardedWrites {
    /// Counts a write until the result is dropped.
    pub(crate) fn begin(&self) -> InProgress<'_> {
        self.0.send_modify(|count| *count += 1);
        InProgress(self)
    }

    /// Waits until all writes have ended, and no further one has arrived for a moment.
    pub(crate) async fn drained(&self) {
        let mut count = self.0.subscribe();
        loop {
            let is_idle = *count.borrow_and_update() == 0;
            let is_unchanged = tokio::time::timeout(QUIET, count.changed()).await.is_err();
            if is_idle && is_unchanged {
                return;
            }
        }
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}
