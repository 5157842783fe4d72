//! When a single server last received a heartbeat, kept across restarts and crashes as the
//! modification time of an empty file. No other server can have received one since, so every TTL
//! check has been silent for at least that long.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use callboard_cluster::Cluster;
use callboard_common::private_files;
use tokio::sync::Notify;
use tracing::warn;

/// The minimum time between two updates of the file.
const INTERVAL: Duration = Duration::from_secs(1);
/// If a TTL ran out while the server was away, its process still gets at most this time for a
/// heartbeat.
const GRACE_MAX: Duration = Duration::from_secs(3);

/// The time since the last heartbeat; zero if it is not known.
pub(super) fn silence(file: &Path) -> Duration {
    let modified = std::fs::metadata(file).and_then(|file| file.modified());
    modified
        .ok()
        .and_then(|time| time.elapsed().ok())
        .unwrap_or_default()
}

/// What is left of a TTL after a silence.
pub(super) fn remaining(ttl: Duration, silence: Duration) -> Duration {
    ttl.saturating_sub(silence).max(GRACE_MAX.min(ttl / 3))
}

/// Keeps the time of the last TTL heartbeat as the modification time of `file`, so that a single
/// server knows after a restart how long its checks have been silent. Removes the file when other
/// servers can receive heartbeats.
pub(super) async fn keep(file: PathBuf, cluster: &Cluster, heartbeat: &Notify) {
    let mut status = cluster.subscribe();
    let mut has_failed = false;
    // Whether this server is the only voter. Otherwise the time in the file would say nothing.
    let mut is_alone = true;
    loop {
        tokio::select! {
            () = heartbeat.notified(), if is_alone => {}
            changed = status.wait_for(|status| !status.voters.is_empty() && status.is_only_voter() != is_alone) => {
                if changed.is_err() {
                    return;
                }
                is_alone = !is_alone;
            }
        }

        let path = file.clone();
        let updated = tokio::task::spawn_blocking(move || update(&path, is_alone))
            .await
            .map_err(io::Error::other)
            .flatten();

        // Only the first of a series of failures is logged.
        if let (Err(error), false) = (&updated, has_failed) {
            warn!(
                error = error as &dyn std::error::Error,
                "could not store the time of the last heartbeat"
            );
        }
        has_failed = updated.is_err();
        // The heartbeats during this pause share the next update.
        tokio::time::sleep(INTERVAL).await;
    }
}

fn update(file: &Path, is_alone: bool) -> io::Result<()> {
    if is_alone {
        private_files::create(file)?.set_modified(SystemTime::now())
    } else if file.exists() {
        std::fs::remove_file(file)
    } else {
        Ok(())
    }
}
