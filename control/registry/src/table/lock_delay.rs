//! The row of a key that cannot be locked yet.

use std::time::Duration;

use callboard_proto::Index;
use serde::{Deserialize, Serialize};

/// A lock delay that lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockDelay {
    /// Its length.
    pub length: Duration,
    /// The index at which the lock was lost.
    pub since: Index,
}
