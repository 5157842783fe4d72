//! State that only the leader holds, in memory: the deadlines of sessions and of TTL checks.

use callboard_proto::{CheckId, NodeName};
use serde::{Deserialize, Serialize};

/// The deadlines of this node; the modules that own sessions and checks implement it.
pub trait LeaderMemory: Send + Sync {
    /// Restarts the TTL of a session. Returns whether the session exists.
    fn renew_session(&self, session: &str) -> bool;
    /// Restarts the TTL of a check, and sets the presence that it depends on.
    fn heartbeat(&self, node: &NodeName, check: &CheckId, presence: Option<PresenceId>) -> HeartbeatOutcome;
    /// Records that the connection of a presence has ended.
    fn presence_lost(&self, presence: PresenceId);
    /// Starts the TTLs of registered checks.
    fn checks_registered(&self, node: &NodeName, checks: &[CheckId]);
}

/// The result of a heartbeat for a TTL check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeartbeatOutcome {
    /// The heartbeat was in time.
    InTime,
    /// The TTL had expired: the status in the registry may be about to change.
    Late,
    /// The leader has no TTL for the check.
    Unknown,
}

/// Identifies a presence: an open request that ends with its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PresenceId(pub u64);
