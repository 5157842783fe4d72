//! Remembers the gossip addresses of the other members, so that a restarted node finds them at any
//! address of its own.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use callboard_common::private_files;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::gossip::{Member, MemberList};
use crate::handle::Cluster;

/// The file in the data directory: a list of addresses.
const FILE: &str = "members.json";
/// The maximum number of addresses in the file. A few suffice to find all members.
const ADDRESSES_MAX: usize = 32;
/// How long changes of the member list are collected.
const COLLECT: Duration = Duration::from_millis(500);

/// The stored addresses; none if there is no file, or if it is damaged.
pub(crate) fn stored(data_dir: Option<&Path>) -> Vec<SocketAddr> {
    let text = data_dir
        .and_then(|folder| std::fs::read(folder.join(FILE)).ok())
        .unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Whether the node of a data directory has ever seen another member.
#[must_use]
pub fn has_known_members(data_dir: &Path) -> bool {
    !stored(Some(data_dir)).is_empty()
}

/// Keeps the file current until stopped.
pub(crate) async fn run(cluster: Cluster, data_dir: PathBuf, stop: CancellationToken) {
    let mut members = cluster.gossip().subscribe();
    let own = cluster.node_id();
    let path = data_dir.join(FILE);
    let mut written = BTreeSet::new();

    loop {
        let addresses = addresses(&members.borrow_and_update(), own);
        // While no other member is up, the last ones are still the most likely to be found.
        if !addresses.is_empty() && addresses != written {
            let text = serde_json::to_vec(&addresses).expect("addresses always encode");
            if let Err(error) = private_files::replace_aside(&path, text).await {
                warn!(
                    path = %path.display(),
                    error = &error as &dyn std::error::Error,
                    "storing the members failed"
                );
            }
            written = addresses;
        }

        tokio::select! {
            () = stop.cancelled() => return,
            changed = members.changed() => if changed.is_err() { return },
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(COLLECT) => {}
        }
    }
}

/// The addresses of other members that are up, those of servers first.
fn addresses(members: &MemberList, own: u64) -> BTreeSet<SocketAddr> {
    let up = members
        .iter()
        .filter(|member| Member::is_up(member) && member.info.raft_id != own);
    let (servers, agents): (Vec<_>, Vec<_>) = up.partition(|member| member.info.is_server());
    servers
        .into_iter()
        .chain(agents)
        .take(ADDRESSES_MAX)
        .map(|member| member.info.gossip)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_counts_as_none() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(stored(Some(folder.path())), []);
        std::fs::write(folder.path().join(FILE), "[\"10.0.0.1:8301\"]").unwrap();
        assert_eq!(
            stored(Some(folder.path())),
            [SocketAddr::from(([10, 0, 0, 1], 8301))]
        );
        std::fs::write(folder.path().join(FILE), "[\"10.0").unwrap();
        assert_eq!(stored(Some(folder.path())), []);
        assert_eq!(stored(None), []);
    }
}
