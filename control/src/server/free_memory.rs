//! Returns freed memory to the system.
//!
//! mimalloc does that only in the course of later work, so a node that becomes quiet would keep the
//! memory of its busiest seconds.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(30);

/// Runs until `stop` is cancelled.
pub(super) async fn run(stop: CancellationToken) {
    while stop
        .run_until_cancelled(tokio::time::sleep(INTERVAL))
        .await
        .is_some()
    {
        mimalloc::collect(true);
    }
}
