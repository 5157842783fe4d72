//! Discards the pieces of a restore whose sender is gone.

use std::time::Duration;

use callboard_proto::text::Text;
use callboard_registry::{Command, RestoreCommand};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::handle::Cluster;
use crate::leader_term::LeaderTerm;

/// How often the progress is looked at.
const LOOK: Duration = Duration::from_secs(2);
/// How long a restore may go without a piece.
const STALLED_MAX: Duration = Duration::from_secs(60);

/// Runs until `stop` is cancelled.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    cluster.while_leader(stop, as_leader).await;
}

async fn as_leader(term: LeaderTerm) {
    let mut progress = None;
    let mut since = Instant::now();
    loop {
        tokio::time::sleep(LOOK).await;
        let present = term.registry().restore_progress();
        if present != progress {
            progress = present;
            since = Instant::now();
        } else if present.is_some() && since.elapsed() >= STALLED_MAX && !term.has_just_resumed() {
            discard_restore(&term).await;
        }
    }
}

/// Replaces the restore by one that ends incomplete.
async fn discard_restore(term: &LeaderTerm) {
    let id = Text::default();
    let steps = [
        RestoreCommand::Begin {
            id: id.clone(),
            size: 1,
        },
        RestoreCommand::Finish { id },
    ];
    match term.propose_all(&steps.map(Command::Restore)).await {
        Ok(_) => warn!("discarded the pieces of an interrupted restore"),
        Err(error) => {
            warn!(
                error = &error as &dyn std::error::Error,
                "discarding an interrupted restore failed; retrying"
            );
        }
    }
}
