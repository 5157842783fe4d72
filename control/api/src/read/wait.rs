//! The wait of a blocking read.

use std::time::Duration;

use tokio::time::Instant;

use crate::api::Api;

/// The time that one request may block.
pub(crate) struct Wait<'a> {
    api: &'a Api,
    deadline: Instant,
}

impl Wait<'_> {
    /// Begins a wait of the wished length, within the configured limits.
    pub(crate) fn begin(api: &Api, wish: Option<Duration>) -> Wait<'_> {
        Wait {
            api,
            deadline: Instant::now() + api.limits.load().wait(wish, fastrand::u64(..)),
        }
    }

    /// The same wait, which ends after `most` at the latest.
    pub(crate) fn at_most(&self, most: Duration) -> Self {
        Wait {
            api: self.api,
            deadline: self.deadline.min(Instant::now() + most),
        }
    }

    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Waits for a change. Returns false when the time is over or the node stops.
    pub(crate) async fn until(&self, change: impl Future) -> bool {
        let _counted = self.api.telemetry.waiter();
        tokio::select! {
            changed = tokio::time::timeout_at(self.deadline, change) => changed.is_ok(),
            () = self.api.stop.cancelled() => false,
        }
    }
}
