//! The presences that checks and sessions share, so that a widespread loss of either protects both.

use std::time::Instant;

use callboard_cluster::PresenceId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::table::{Dependent, Table};

/// The presences of this node, while it leads.
#[derive(Default)]
pub(crate) struct Presences {
    pub(crate) table: Mutex<Table>,
    /// Notified when a grace period may have begun.
    pub(crate) lost: Notify,
}

impl Presences {
    /// Sets the presence that a check or session depends on.
    pub(crate) fn bind(&self, dependent: &Dependent, presence: Option<PresenceId>) {
        self.table.lock().bind(dependent, presence);
    }

    /// Records that the connection of a presence has ended.
    pub(crate) fn lose(&self, presence: PresenceId) {
        self.table.lock().lose(presence, Instant::now());
        self.lost.notify_one();
    }
}
