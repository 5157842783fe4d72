//! A member's part in the comparison: it reports its hash, and tells operators while its registry
//! differs.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::handle::Cluster;

/// The path of a [`Request`].
pub(crate) const PATH: &str = "/internal/compare";
/// The hashes of different releases cannot be compared.
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// A message of the leader. The order of fields and variants is part of the format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for the hash at a log entry.
    Hash {
        log_index: u64,
        release: String,
        wait: Duration,
    },
    /// The leader of a term has found that the member's registry differs.
    Differs { term: u64 },
}

/// The response to a [`Request`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    Unknown,
    Hash(u64),
    /// The member waits for the leader's copy.
    Diverged,
}

impl Report {
    /// A member that has stopped serving already may get a correct registry from Raft at any
    /// moment. An order to stop could arrive after that, and would stop it a second time.
    pub(super) fn needs_order_to_stop(self, leaders_hash: u64) -> bool {
        matches!(self, Report::Hash(hash) if hash != leaders_hash)
    }
}

pub(crate) async fn answer(cluster: &Cluster, request: Request) -> Report {
    match request {
        _ if cluster.is_diverged() => Report::Diverged,
        Request::Hash {
            log_index,
            release,
            wait,
        } if release == RELEASE => {
            let hash = tokio::time::timeout(wait, cluster.shared.hashes.at(log_index)).await;
            hash.ok().flatten().map_or(Report::Unknown, Report::Hash)
        }
        Request::Differs { term }
            if cluster
                .forwarder
                .remote_leader()
                .is_some_and(|leader| leader.term == term) =>
        {
            cluster.forwarder.raft.mark_diverged();
            Report::Diverged
        }
        Request::Hash { .. } | Request::Differs { .. } => Report::Unknown,
    }
}

/// Announces when this node stops and resumes serving, until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    let mut changes = cluster.forwarder.raft.subscribe_diverged();
    while let Some(Ok(())) = stop.run_until_cancelled(changes.changed()).await {
        error!(
            "the registry of this node differs from the leader's; not serving until it has the \
             leader's copy"
        );
        cluster.hub.abandon();
        cluster
            .gossip
            .announce(|stated| stated.diverged = true)
            .await;
        if !matches!(
            stop.run_until_cancelled(changes.wait_for(|diverged| !diverged))
                .await,
            Some(Ok(_))
        ) {
            return;
        }
        info!("this node has taken the leader's copy of the registry; serving again");
        cluster
            .gossip
            .announce(|stated| stated.diverged = false)
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_waits_for_its_repair_is_not_stopped_again() {
        assert!(Report::Hash(2).needs_order_to_stop(1));
        for report in [Report::Diverged, Report::Unknown, Report::Hash(1)] {
            assert!(!report.needs_order_to_stop(1), "{report:?}");
        }
    }
}
