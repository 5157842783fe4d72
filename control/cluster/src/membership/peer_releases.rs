//! Follows the releases of the other members: logs those that are too old for this node, and
//! remembers what the nodes with the log can read.
//!
//! Gossip forgets a silent member, at the latest when this node restarts. Without that memory, one
//! server that is down would block every command of a later release.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use callboard_common::private_files;
use callboard_registry::OLDEST_PEER;
use tokio::time::Instant;
use tracing::{error, warn};

use crate::gossip::MemberList;
use crate::handle::Cluster;

/// The file in the data directory: the number of the commands that each node reads, by identity.
const FILE: &str = "readers.json";
/// After this time, a member that is up and has made no statement will make none.
const STATEMENT_WAIT: Duration = Duration::from_secs(60);

/// What this node has noted about the releases of the others.
pub(crate) struct PeerReleases {
    cluster: Cluster,
    file: Option<PathBuf>,
    /// Since when each member has been up without a statement.
    unstated: HashMap<u64, Instant>,
    /// The members that were logged as too old.
    reported: HashSet<u64>,
}

impl PeerReleases {
    /// Gives the cluster what was stored. A damaged file counts as none: each member states its
    /// release again when it is up.
    pub(crate) fn open(cluster: Cluster, data_dir: Option<&Path>) -> PeerReleases {
        let file = data_dir.map(|directory| directory.join(FILE));
        let bytes = file.as_ref().and_then(|path| std::fs::read(path).ok());
        let stored = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        *cluster.shared.readers.lock() = stored.unwrap_or_default();

        PeerReleases {
            cluster,
            file,
            unstated: HashMap::new(),
            reported: HashSet::new(),
        }
    }

    pub(crate) async fn note(&mut self, members: &MemberList) {
        self.report_too_old(members);
        self.remember_readers().await;
    }

    /// A client agent looks only at the servers, because other agents tell it nothing.
    fn report_too_old(&mut self, members: &MemberList) {
        let is_up = |id: &u64| members.by_raft_id(*id).is_some_and(|it| it.is_up());
        self.unstated.retain(|id, _| is_up(id));
        self.reported.retain(is_up);

        let is_server = self.cluster.is_server();
        let peers = members
            .iter()
            .filter(|it| it.is_up() && (is_server || it.info.is_server()));
        for member in peers {
            let id = member.info.raft_id;
            let stated = self.cluster.gossip.statement(id);
            let is_too_old = match &stated {
                Some(statement) => statement.is_too_old(),
                None => {
                    let since = self.unstated.entry(id).or_insert_with(Instant::now);
                    since.elapsed() > STATEMENT_WAIT
                }
            };

            if is_too_old && self.reported.insert(id) {
                error!(
                    member = member.info.name,
                    release = stated.map_or_else(|| "not stated".to_owned(), |it| it.release),
                    oldest_supported = OLDEST_PEER,
                    "a member runs a release that is too old for this node; upgrade it"
                );
            }
        }
    }

    async fn remember_readers(&self) {
        let status = self.cluster.status();
        // A node that has not replayed its log yet knows no receivers, and must not forget them.
        if self.cluster.is_client_agent() || status.voters.is_empty() {
            return;
        }

        let receivers = status.voters.iter().chain(&status.learners);
        let readers: BTreeMap<u64, u32> = receivers
            .filter(|peer| peer.id != status.node_id)
            .filter_map(|peer| Some((peer.id, self.cluster.last_stated_reads(peer.id)?)))
            .collect();
        let before = std::mem::replace(&mut *self.cluster.shared.readers.lock(), readers.clone());

        let Some(path) = self.file.as_ref().filter(|_| readers != before) else {
            return;
        };
        let text = serde_json::to_vec(&readers).expect("numbers always encode");
        if let Err(error) = private_files::replace_aside(path, text).await {
            warn!(
                path = %path.display(),
                error = &error as &dyn std::error::Error,
                "storing what the other servers can read failed"
            );
        }
    }
}
