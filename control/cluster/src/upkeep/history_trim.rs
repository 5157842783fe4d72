//! Applies the leader's limits to the history. The registry has neither a clock nor settings, so
//! the leader writes both.

use std::time::Duration;

use callboard_registry::{Command, HistoryLimits, Note, Topic};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::clock::SETTLING;
use crate::error::Error;
use crate::handle::Cluster;
use crate::leader_term::LeaderTerm;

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
        .while_leader(stop, |term| as_leader(term, limits.clone()))
        .await;
}

async fn as_leader(term: LeaderTerm, mut settings: watch::Receiver<HistoryLimits>) {
    loop {
        let limits = *settings.borrow_and_update();
        if let Err(error) = trim(&term, limits).await {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not remove expired versions; retrying"
            );
            tokio::time::sleep(PAUSE_SHORT).await;
            continue;
        }
        tokio::select! {
            Ok(()) = settings.changed() => {}
            () = until_replaced(&term, limits) => {}
            () = tokio::time::sleep((limits.age / 10).clamp(PAUSE_SHORT, PAUSE_LONG)) => {}
        }
    }
}

/// Writes the notes that may have an effect.
async fn trim(term: &LeaderTerm, limits: HistoryLimits) -> Result<(), Error> {
    let is_default = [limits, term.registry().history_limits()] == [HistoryLimits::default(); 2];
    let has_work = !is_default || term.registry().history_bytes() > 0;

    // A server that was upgraded after the first such note has ignored it, and its stored history
    // differs from the leader's. So the note is repeated.
    if has_work || !term.registry().forgets_short_lived_keys() {
        let command = Command::of_note(Note::ForgetShortLived);
        term.propose(command).await?;
    }
    if has_work {
        // The clock may have been wrong since the start, and a trimmed version never returns.
        let clock = term.clock();
        let is_settled = clock.uptime() >= limits.age.min(SETTLING);
        let now = if is_settled {
            clock.now().earliest
        } else {
            Duration::ZERO
        };
        let command = Command::of_note(Note::Trim { now, limits });
        term.propose(command).await?;
    }
    Ok(())
}

/// Waits until a restored snapshot has brought other limits, or a history that keeps
/// short-lived keys.
async fn until_replaced(term: &LeaderTerm, limits: HistoryLimits) {
    loop {
        let mut changes = term.hub().subscribe(&[Topic::History]);
        if term.registry().history_limits() != limits || !term.registry().forgets_short_lived_keys()
        {
            return;
        }
        changes.changed().await;
    }
}
