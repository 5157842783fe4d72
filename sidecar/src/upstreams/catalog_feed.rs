//! The catalog updates of one upstream, as the SDK's watch delivers them.

use std::time::Duration;

use callboard::balance::Balancer;
use callboard::watch::Watch;

/// The source of one upstream's updates.
pub(crate) struct CatalogFeed {
    watch: Watch,
}

impl CatalogFeed {
    /// Wraps a watch, which keeps the balancers of the service up to date.
    pub(crate) fn new(watch: Watch) -> CatalogFeed {
        CatalogFeed { watch }
    }

    /// Waits for the first snapshot.
    pub(crate) async fn first(&self, balancer: &Balancer) {
        let mut watch = self.watch.clone();
        while balancer.snapshot().generation() == 0 {
            if watch.changed().await.is_err() {
                // The client was shut down, so no update will follow.
                return;
            }
            // The balancer may be updated slightly later than the watch.
            tokio::task::yield_now().await;
        }
    }

    /// Time since the catalog was last confirmed; `None` before the first update.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.watch.age()
    }
}
