//! Publishes the status of a node to its subscribers.

use tokio::sync::watch;

use crate::status::{Leadership, Role, Status};

/// The channels on which a node publishes its status.
pub(crate) struct PublishedStatus {
    pub(crate) status: watch::Sender<Status>,
    /// The same value, but the progress of the log wakes no receiver.
    pub(crate) changes: watch::Sender<Status>,
    pub(crate) leadership: watch::Sender<Leadership>,
}

impl PublishedStatus {
    pub(crate) fn new(first: Status) -> Self {
        let leadership = watch::Sender::new(first.leadership());
        let changes = watch::Sender::new(first.clone());
        Self {
            status: watch::Sender::new(first),
            changes,
            leadership,
        }
    }

    /// Publishes what has changed.
    pub(crate) fn publish(&self, status: Status) {
        let leadership = status.leadership();
        // Publish the leadership first, so that it is never older than the status.
        self.leadership.send_if_modified(|known| {
            let changed = *known != leadership;
            *known = leadership;
            changed
        });

        // The progress of the log is copied before the comparison, so that it counts as no change.
        self.changes.send_if_modified(|known| {
            known.last_log = status.last_log;
            known.committed = status.committed;
            known.applied = status.applied;
            known.matched.clone_from(&status.matched);
            let changed = *known != status;
            if changed {
                known.clone_from(&status);
            }
            changed
        });

        self.status.send_if_modified(|known| {
            let changed = *known != status;
            *known = status;
            changed
        });
    }

    /// Publishes that the node has stopped.
    pub(crate) fn stop(&self) {
        let last = self.status.borrow().clone();
        self.publish(Status {
            role: Role::Stopped,
            leader: None,
            ready: false,
            ..last
        });
    }
}
