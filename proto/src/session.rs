//! Sessions, which hold locks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::index::Index;
use crate::name::{CheckId, NodeName};
use crate::text::Text;

/// The maximum effective lock delay.
pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

/// What happens to the locked keys of a session when it ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum SessionBehavior {
    /// The keys are kept and unlocked.
    #[default]
    #[serde(rename = "release")]
    Release,
    /// The keys are deleted.
    #[serde(rename = "delete")]
    Delete,
}

/// A stored session. It ends when it is destroyed, when its TTL expires, or when a node or check
/// that it depends on is removed or becomes critical.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRow {
    /// A UUID in lower case.
    pub id: Text,
    /// A readable name.
    pub name: Text,
    /// The node it depends on.
    pub node: NodeName,
    /// How long its keys cannot be locked after it ends, as requested.
    pub lock_delay: Duration,
    /// What happens to those keys.
    pub behavior: SessionBehavior,
    /// The TTL as written; empty for none.
    pub ttl: Text,
    /// The checks of the node itself that it depends on.
    pub node_checks: Vec<CheckId>,
    /// The checks of instances on the node that it depends on.
    pub service_checks: Vec<CheckId>,
    /// When it was created.
    pub created: Index,
    /// When it last changed.
    pub modified: Index,
}

impl SessionRow {
    /// The TTL: the time until it expires without a renewal, if it has one.
    #[must_use]
    pub fn ttl(&self) -> Option<Duration> {
        crate::duration::GoDuration::parse(&self.ttl)
            .ok()?
            .positive()
    }

    /// The effective lock delay, at most [`LOCK_DELAY_MAX`].
    #[must_use]
    pub fn lock_delay(&self) -> Duration {
        self.lock_delay.min(LOCK_DELAY_MAX)
    }

    /// Returns whether the session depends on a check.
    #[must_use]
    pub fn depends_on(&self, check: &CheckId) -> bool {
        self.node_checks.contains(check) || self.service_checks.contains(check)
    }
}
