//! Looks after the space that the registry takes: warns of the quota, and discards restores whose
//! sender is gone.

use std::time::Duration;

use callboard_proto::text::Text;
use callboard_registry::{Command, RestoreCommand};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::handle::Cluster;

/// How often the registry is looked at.
const LOOK: Duration = Duration::from_secs(2);
/// How long a restore may go without a piece.
const STALLED_MAX: Duration = Duration::from_secs(60);

/// Runs until `stop` is cancelled.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let mut progress = None;
    let mut since = Instant::now();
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
        let present = cluster
            .registry()
            .restore_progress()
            .filter(|_| cluster.is_leader());
        if present != progress {
            progress = present;
            since = Instant::now();
        } else if present.is_some() && since.elapsed() >= STALLED_MAX {
            discard_restore(&cluster).await;
        }
    }
}

/// Replaces the restore by one that ends incomplete, which every release understands.
async fn discard_restore(cluster: &Cluster) {
    let id = Text::default();
    let steps = [
        RestoreCommand::Begin {
            id: id.clone(),
            size: 1,
        },
        RestoreCommand::Finish { id },
    ];
    match cluster
        .propose_as_leader(&steps.map(Command::Restore))
        .await
    {
        Ok(()) => warn!("discarded the pieces of an interrupted restore"),
        Err(error) => {
            warn!(
                error = &error as &dyn std::error::Error,
                "discarding an interrupted restore failed; retrying"
            );
        }
    }
}
