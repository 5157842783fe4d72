//! The id of the cluster, by which servers of two clusters refuse each other.
//!
//! The first leader makes it. Every other node takes over the one that its leader states, and
//! stores it in its data directory, because the leader in its own log decides to which cluster a
//! node belongs. A cluster that release 0.3.0 started gets its id from the first leader of a later
//! release.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;
use crate::private_files;

/// The file in the data directory.
const FILE: &str = "cluster-id";
/// How often the statement of the leader is compared with the stored id.
const INTERVAL: Duration = Duration::from_secs(1);
/// The first such pause after a change of the leader. It doubles up to [`INTERVAL`].
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// How long a node that knows a leader waits for the id.
const WAIT_MAX: Duration = Duration::from_secs(3);

impl Cluster {
    /// Waits until this node knows the id, but not for long: a leader of release 0.3.0 states none.
    pub async fn wait_for_id(&self) {
        let deadline = Instant::now() + WAIT_MAX;
        while self.id().is_empty() && Instant::now() < deadline {
            tokio::time::sleep(INTERVAL_MIN).await;
        }
    }
}

/// The path of the file.
pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

/// The stored id; empty if there is none, or if the file is damaged: the leader then states it
/// again.
pub(crate) fn stored(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    uuid::Uuid::parse_str(text.trim())
        .map(|id| id.to_string())
        .unwrap_or_default()
}

/// Keeps this node's cluster id equal to that of the leader, and stores it at `path`, until
/// stopped. By this id, servers of different clusters refuse each other. The first leader makes it.
pub(crate) async fn run(cluster: Cluster, path: Option<PathBuf>, stop: CancellationToken) {
    let mut leadership = cluster.forwarder.raft.subscribe_leadership();
    let mut pause = INTERVAL_MIN;
    loop {
        leadership.borrow_and_update();
        let own_id = cluster.id();
        if let Some(id) = wanted(&cluster, &own_id).filter(|id| *id != own_id) {
            info!(
                cluster = id,
                before = own_id,
                "this node belongs to a cluster"
            );
            cluster.gossip.set_cluster(&id).await;
            if let Some(path) = &path
                && let Err(error) = private_files::replace_aside(path, id.into_bytes()).await
            {
                warn!(
                    path = %path.display(),
                    error = &error as &dyn std::error::Error,
                    "storing the cluster id failed"
                );
            }
        }

        // A leader that has an id keeps it. Any other node polls, because nothing wakes this task
        // when gossip brings the id of the leader.
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.changed() => match changed {
                Ok(()) => pause = INTERVAL_MIN,
                Err(_) => return,
            },
            () = tokio::time::sleep(pause), if own_id.is_empty() || !cluster.is_leader() => {
                pause = INTERVAL.min(pause * 2);
            }
        }
    }
}

/// The id that the leader states. A leader keeps its own, takes over that of another voter, or
/// makes one.
fn wanted(cluster: &Cluster, own: &str) -> Option<String> {
    let status = cluster.status();
    let stated = |id: u64| {
        cluster
            .gossip
            .statement(id)
            .map(|statement| statement.cluster)
            .filter(|id| !id.is_empty())
    };
    let leader = status.leader?;
    if leader.id != status.node_id {
        return stated(leader.id);
    }
    if !status.ready || !own.is_empty() {
        return None;
    }
    let known = status.voters.iter().find_map(|voter| stated(voter.id));
    Some(known.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_counts_as_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = path(folder.path());
        assert_eq!(stored(&path), "");
        let id = uuid::Uuid::new_v4().to_string();
        private_files::replace(&path, id.as_bytes()).unwrap();
        assert_eq!(stored(&path), id);
        std::fs::write(&path, &id[..7]).unwrap();
        assert_eq!(stored(&path), "");
    }
}
