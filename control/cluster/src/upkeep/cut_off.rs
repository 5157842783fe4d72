//! Notices that this node has had no leader for longer than an election takes, so that its clients
//! can move on.
//!
//! The node cannot know whether the other servers have a leader. It only wakes its blocked readers,
//! which report the missing leader; the clients then look for a better server. And it tells the
//! other members, which send it no work.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::handle::Cluster;

/// How long after its last contact with a leader a node without one counts as cut off.
pub(crate) const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(250);

impl Cluster {
    /// Whether this node has had no leader for longer than an election takes. Every subscription of
    /// the hub wakes when this becomes true. Always false on a client agent without a copy of
    /// the registry, which changes its server instead.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        // The flag is cleared a little after the return of a leader.
        let was_cut_off = *self.shared.cut_off.borrow();
        was_cut_off && !self.forwarder.last_contact().0
    }

    /// Waits until [`Self::is_cut_off`].
    pub async fn until_cut_off(&self) {
        let mut changes = self.shared.cut_off.subscribe();
        while !self.is_cut_off() && changes.changed().await.is_ok() {}
    }
}

/// Notices when this node has been without a leader for `CUT_OFF_AFTER`, and then wakes its
/// blocked readers, whose state may be outdated. Runs until stopped.
pub(crate) async fn run(cluster: Cluster, stop: CancellationToken) {
    // When a leader was last known, and for how long it had been silent by then.
    let mut known_at = Instant::now();
    let mut silent_for = Duration::ZERO;
    let mut changes = cluster.forwarder.raft.subscribe_changes();

    while stop
        .run_until_cancelled(tokio::time::sleep(INTERVAL))
        .await
        .is_some()
    {
        let (is_known, silence) = cluster.forwarder.last_contact();
        if is_known {
            known_at = Instant::now();
            silent_for = silence;
        }
        let is_cut_off = !is_known && known_at.elapsed() + silent_for >= CUT_OFF_AFTER;

        let has_changed = cluster
            .shared
            .cut_off
            .send_if_modified(|was| std::mem::replace(was, is_cut_off) != is_cut_off);
        if has_changed && is_cut_off {
            info!(
                "no leader; blocked reads return early and gRPC connections are closed until \
                 there is one"
            );
            cluster.hub.abandon();
        }
        if has_changed {
            let gossip = &cluster.gossip;
            gossip
                .announce(|stated| stated.lacks_leader = is_cut_off)
                .await;
        }

        // The only voter keeps its leader, so it sleeps until its status changes or it is displaced.
        if is_known && cluster.is_leader() && changes.borrow_and_update().is_only_voter() {
            tokio::select! {
                () = stop.cancelled() => {}
                _ = changes.changed() => {}
                () = cluster.gossip.displacement().until_set() => {}
            }
            known_at = Instant::now();
        }
    }
}
