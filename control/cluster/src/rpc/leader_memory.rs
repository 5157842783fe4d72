//! State that only the leader holds, in memory: the deadlines of sessions and of TTL checks.

use callboard_proto::text::Text;
use callboard_proto::{CheckId, NodeName};
use serde::{Deserialize, Serialize};

/// The timers that a request to the leader may use. The caller lends the ones that its request
/// needs.
#[derive(Clone, Copy, Default)]
pub(crate) struct LeaderMemory<'a> {
    pub(crate) sessions: Option<&'a dyn SessionTimers>,
    pub(crate) checks: Option<&'a dyn CheckTimers>,
}

impl<'a> LeaderMemory<'a> {
    pub(crate) fn of_sessions(timers: &'a dyn SessionTimers) -> Self {
        LeaderMemory {
            sessions: Some(timers),
            checks: None,
        }
    }

    pub(crate) fn of_checks(timers: &'a dyn CheckTimers) -> Self {
        LeaderMemory {
            sessions: None,
            checks: Some(timers),
        }
    }
}

/// The TTL timers of sessions, used while this node leads.
pub trait SessionTimers: Send + Sync {
    /// Restarts the TTL of a session, and sets the presence that it depends on. Returns whether the
    /// session exists.
    fn renew_session(&self, session: &str, holder: Option<SessionHolder>) -> bool;
}

/// The TTL timers of checks, used while this node leads.
pub trait CheckTimers: Send + Sync {
    /// Restarts the TTL of a check, and sets the presence that it depends on.
    fn renew_check(
        &self,
        node: &NodeName,
        check: &CheckId,
        presence: Option<PresenceId>,
    ) -> HeartbeatOutcome;
    /// Records that the connection of a presence has ended.
    fn lose_presence(&self, presence: PresenceId);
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

/// The process that renews a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionHolder {
    /// Its presence.
    pub presence: PresenceId,
    /// The address of its host.
    pub host: Text,
}
