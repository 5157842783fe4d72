//! Applies the leader's limits to the history. The registry has neither a clock nor settings, so
//! the leader writes both.

use std::time::Duration;

use callboard_registry::{Command, HistoryLimits, Note, Topic};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::acl::now;
use crate::error::Error;
use crate::handle::Cluster;

/// The shortest pause, which also follows a failed write.
const PAUSE_SHORT: Duration = Duration::from_secs(1);
/// The longest pause.
const PAUSE_LONG: Duration = Duration::from_secs(3600);

/// Runs until `stop` is cancelled.
pub async fn trim_history(
    cluster: Cluster,
    limits: watch::Receiver<HistoryLimits>,
    stop: CancellationToken,
) {
    cluster
        .while_leader(stop, || as_leader(&cluster, limits.clone()))
        .await;
}

async fn as_leader(cluster: &Cluster, mut settings: watch::Receiver<HistoryLimits>) {
    loop {
        let limits = *settings.borrow_and_update();
        if let Err(error) = trim(cluster, limits).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not remove expired versions; retrying"
            );
            tokio::time::sleep(PAUSE_SHORT).await;
            continue;
        }
        tokio::select! {
            Ok(()) = settings.changed() => {}
            () = until_replaced(cluster, limits) => {}
            () = tokio::time::sleep((limits.age / 10).clamp(PAUSE_SHORT, PAUSE_LONG)) => {}
        }
    }
}

/// Writes the notes that may have an effect.
async fn trim(cluster: &Cluster, limits: HistoryLimits) -> Result<(), Error> {
    let is_default = [limits, cluster.registry().history_limits()] == [HistoryLimits::default(); 2];
    let has_work = !is_default || cluster.registry().history_bytes() > 0;

    // This is repeated for servers that were upgraded since. It needs an entry of its own, because
    // an earlier release would ignore the other note too.
    if has_work || !cluster.registry().forgets_short_lived_keys() {
        let command = Command::of_note(Note::ForgetShortLived);
        cluster.propose_as_leader(&[command]).await?;
    }
    if has_work {
        let command = Command::of_note(Note::Trim { now: now(), limits });
        cluster.propose_as_leader(&[command]).await?;
    }
    Ok(())
}

/// Waits until a restored snapshot has brought other limits, or the history of an earlier release.
async fn until_replaced(cluster: &Cluster, limits: HistoryLimits) {
    loop {
        let mut changes = cluster.hub().subscribe(&[Topic::History]);
        if cluster.registry().history_limits() != limits
            || !cluster.registry().forgets_short_lived_keys()
        {
            return;
        }
        changes.changed().await;
    }
}
