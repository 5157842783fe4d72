//! Which commands the other members can read. A command of a later release stops the members that
//! do not know it, so it is written only when every node that receives the log knows it.

use std::time::Duration;

use callboard_registry::{ACME_COMMANDS, BRIDGE_COMMANDS, RELEASE_COMMANDS};

use crate::handle::Cluster;

/// How often the statements of members are looked at while one is missing.
const LOOK: Duration = Duration::from_millis(50);

impl Cluster {
    /// Whether every node that receives the log reads the commands with this number; see
    /// [`NEWEST_COMMANDS`](callboard_registry::NEWEST_COMMANDS). The statement of a new member may
    /// follow within `patience`.
    pub async fn all_read(&self, commands: u32, patience: Duration) -> bool {
        let waited = tokio::time::timeout(patience, async {
            while !self.all_read_now(commands) {
                tokio::time::sleep(LOOK).await;
            }
        });
        waited.await.is_ok()
    }

    /// Whether releases of services may be written. Once one is stored, every server must read
    /// them anyway, so a server that is down does not block the next.
    pub async fn reads_releases(&self, patience: Duration) -> bool {
        let is_in_use = self.registry().releases().next().is_some();
        is_in_use || self.all_read(RELEASE_COMMANDS, patience).await
    }

    /// As [`Self::reads_releases`], for the row of a move from Consul.
    pub async fn reads_bridge(&self, patience: Duration) -> bool {
        let is_in_use = self.registry().bridge().is_some();
        is_in_use || self.all_read(BRIDGE_COMMANDS, patience).await
    }

    /// As [`Self::reads_releases`], for what edges share to get certificates.
    pub async fn reads_acme(&self, patience: Duration) -> bool {
        let is_in_use = self.registry().has_acme();
        is_in_use || self.all_read(ACME_COMMANDS, patience).await
    }
}
