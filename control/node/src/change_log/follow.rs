//! The task that records what changes, and the handle to read it.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use callboard_cluster::Cluster;
use callboard_cluster::acl::Access;
use callboard_proto::api::query::Consistency;
use callboard_proto::{Index, NodeName};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::compare::compare;
use super::journal::Journal;
use super::recent::{News, Position, Recent};
use super::row::{Change, ChangeRow, RowFilter, RowKind};
use super::subject::{Subject, Subjects};
use crate::event::Events;

/// The least time between two comparisons.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The log of recent changes on this node; clones share it.
#[derive(Clone, Default)]
pub struct ChangeLog {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    journal: Mutex<Journal>,
    recent: Mutex<Recent>,
    /// Counts the comparisons that found something.
    changed: watch::Sender<u64>,
}

impl ChangeLog {
    /// Signals each recording. Subscribe before reading, so that none is missed.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.shared.changed.subscribe()
    }

    /// The selected rows after an id, oldest first.
    #[must_use]
    pub fn list(&self, filter: &RowFilter, after: u64) -> Vec<Arc<ChangeRow>> {
        self.shared.journal.lock().list(filter, after)
    }

    /// The changes after a position.
    #[must_use]
    pub fn since(&self, position: Position, access: &Access) -> News {
        self.shared.recent.lock().since(position, access)
    }

    /// The changes after an index, which may come from another server; without one, nothing.
    #[must_use]
    pub fn since_index(&self, index: Option<Index>, access: &Access) -> News {
        self.shared.recent.lock().since_index(index, access)
    }

    /// Records rows before subjects: a client that learns of a subject finds the rows.
    fn record(&self, index: Index, rows: Vec<ChangeRow>, mut subjects: Subjects) {
        if !rows.is_empty() {
            let now = SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default();
            let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
            let mut journal = self.shared.journal.lock();
            for row in rows {
                journal.add(row, now);
            }
            subjects.add(Subject::Changes);
        }
        let has_changes = !subjects.is_empty();
        self.shared.recent.lock().add(index, subjects);
        if has_changes {
            self.shared.changed.send_modify(|count| *count += 1);
        }
    }

    fn restart(&self, index: Index) {
        self.shared.recent.lock().restart(index);
        self.shared.changed.send_modify(|count| *count += 1);
    }
}

/// Fills the change log until `stop` is cancelled, by comparing successive states of the registry
/// and by watching the leader, the members and user events.
///
/// A *row* describes one change. The *subjects* tell clients what to read again.
pub async fn follow(log: ChangeLog, cluster: Cluster, events: Events, stop: CancellationToken) {
    let mut leadership = cluster.leadership();
    let mut members = cluster.gossip().subscribe();
    let mut fired = events.subscribe();
    let mut seen = cluster.registry();
    log.restart(seen.index());

    // After a start, the registry first catches up with earlier changes, which get no rows.
    let mut is_current = false;
    let mut current = std::pin::pin!(until_current(&cluster));
    let mut leader = None;

    loop {
        // Read before the wait: the batch that makes the registry current has old changes too.
        let records_rows = is_current;
        let mut has_members = false;
        let mut has_events = false;
        tokio::select! {
            // In this order, so that rows begin as early as they can.
            biased;
            () = stop.cancelled() => return,
            () = &mut current, if !is_current => is_current = true,
            () = cluster.hub().any_change() => {}
            changed = leadership.changed() => if changed.is_err() { return },
            changed = members.changed() => {
                if changed.is_err() {
                    return;
                }
                has_members = true;
            }
            changed = fired.changed() => if changed.is_ok() { has_events = true } else { return },
        }

        let mut subjects = Subjects::default();
        // The select takes one branch. Frequent changes of the registry must not hide the others.
        if has_members || members.has_changed().unwrap_or(false) {
            members.mark_unchanged();
            subjects.add(Subject::Members);
        }
        if has_events || fired.has_changed().unwrap_or(false) {
            fired.mark_unchanged();
            subjects.add(Subject::Events);
        }

        // The states before and after a restore cannot be compared, so clients read everything
        // again.
        let now = cluster.registry();
        let mut rows = Vec::new();
        let mut removed_checks = Vec::new();
        if now.restore_generation() == seen.restore_generation() {
            let found = compare(&seen, &now);
            subjects.add_all(&found.subjects);
            rows = found.rows;
            removed_checks = found.removed_checks;
        } else {
            log.restart(now.index());
            rows.push(ChangeRow::new(
                now.index(),
                RowKind::Registry,
                Change::Restored,
            ));
        }
        seen = now;

        let present_leader = leadership
            .borrow_and_update()
            .leader
            .as_ref()
            .and_then(|peer| cluster.name_of(peer));
        if present_leader != leader {
            subjects.add(Subject::Leader);
            rows.push(leader_row(
                seen.index(),
                leader.as_ref(),
                present_leader.as_ref(),
            ));
            leader = present_leader;
        }

        if !records_rows {
            rows.clear();
        }
        log.record(seen.index(), rows, subjects);
        for (node, check) in &removed_checks {
            log.shared.journal.lock().check_removed(node, check);
        }

        // The changes during this pause are compared in one step.
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(BATCH_DELAY) => {}
        }
    }
}

/// The row of an election, or of the loss of the `former` leader.
fn leader_row(index: Index, former: Option<&NodeName>, present: Option<&NodeName>) -> ChangeRow {
    let action = if present.is_some() {
        Change::Elected
    } else {
        Change::Lost
    };
    ChangeRow {
        node: present.or(former).cloned().unwrap_or_else(NodeName::none),
        ..ChangeRow::new(index, RowKind::Leader, action)
    }
}

/// Waits until this node has every write that was acknowledged before its start.
async fn until_current(cluster: &Cluster) {
    while cluster.query(Consistency::Leader).await.is_err() {
        tokio::time::sleep(BATCH_DELAY).await;
    }
}
