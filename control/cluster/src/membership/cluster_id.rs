//! The id of the cluster, by which servers of two clusters refuse each other.
//!
//! The first leader makes it. Every other node takes over the one that its leader states, and
//! stores it in its data directory, because the leader in its own log decides to which cluster a
//! node belongs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use callboard_common::private_files;
use callboard_consensus::folder::{Cursor, Folder};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::handle::Cluster;

/// The file in the data directory.
const FILE: &str = "cluster-id";
/// How often the statement of the leader is compared with the stored id.
const INTERVAL: Duration = Duration::from_secs(1);
/// The first such pause after a change of the leader. It doubles up to [`INTERVAL`].
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// How long a node that knows a leader waits for the id.
const WAIT_MAX: Duration = Duration::from_secs(3);

impl Cluster {
    /// Waits until this node knows the id, but not for long: gossip may be blocked.
    pub async fn wait_for_id(&self) {
        let deadline = Instant::now() + WAIT_MAX;
        while self.id().is_empty() && Instant::now() < deadline {
            tokio::time::sleep(INTERVAL_MIN).await;
        }
    }
}

/// Where the id is stored.
pub(crate) enum IdFile {
    InDataDir(PathBuf),
    Simulated(Arc<dyn Folder>),
}

impl IdFile {
    /// `None` for a node that stores nothing.
    pub(crate) fn of(
        data_dir: Option<&Path>,
        simulated: Option<Arc<dyn Folder>>,
    ) -> Option<IdFile> {
        let in_data_dir = data_dir.map(|data_dir| IdFile::InDataDir(data_dir.join(FILE)));
        simulated.map(IdFile::Simulated).or(in_data_dir)
    }

    /// The stored id. `None` also if the file is damaged: the leader then states it again.
    pub(crate) fn read(&self) -> Option<String> {
        let text = match self {
            IdFile::InDataDir(path) => std::fs::read_to_string(path),
            IdFile::Simulated(folder) => folder
                .open(FILE)
                .and_then(|file| io::read_to_string(Cursor { file, offset: 0 })),
        };
        let id = uuid::Uuid::parse_str(text.ok()?.trim()).ok()?;
        Some(id.to_string())
    }

    async fn write(&self, id: String) -> io::Result<()> {
        match self {
            IdFile::InDataDir(path) => private_files::replace_aside(path, id.into_bytes()).await,
            IdFile::Simulated(folder) => {
                let file = folder.create(FILE)?;
                file.write_at(0, id.as_bytes())?;
                file.sync().and_then(|()| folder.sync())
            }
        }
    }
}

/// Keeps this node's cluster id equal to that of the leader, and stores it in `file`, until
/// stopped. By this id, servers of different clusters refuse each other. The first leader makes it.
pub(crate) async fn run(cluster: Cluster, file: Option<IdFile>, stop: CancellationToken) {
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
            if let Some(file) = &file
                && let Err(error) = file.write(id).await
            {
                warn!(
                    file = FILE,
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
        let path = folder.path().join(FILE);
        let file = IdFile::of(Some(folder.path()), None).unwrap();
        assert_eq!(file.read(), None);
        let id = uuid::Uuid::new_v4().to_string();
        private_files::replace(&path, id.as_bytes()).unwrap();
        assert_eq!(file.read().as_ref(), Some(&id));
        std::fs::write(&path, &id[..7]).unwrap();
        assert_eq!(file.read(), None);
    }
}
