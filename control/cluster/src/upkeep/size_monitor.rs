//! Warns when the registry approaches its quota.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::handle::Cluster;

/// How often the registry is looked at.
const LOOK: Duration = Duration::from_secs(2);

/// Runs until `stop` is cancelled.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    while stop
        .run_until_cancelled(tokio::time::sleep(LOOK))
        .await
        .is_some()
    {
        let percent = cluster.quota().log_level_change(&cluster.registry());
        cluster
            .gossip
            .announce(|stated| stated.quota_percent = percent)
            .await;
    }
}
