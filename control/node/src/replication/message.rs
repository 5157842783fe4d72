//! The messages between a secondary and the primary, in postcard. Later releases may append fields.

use std::time::Duration;

use callboard_registry::{Hidden, PrimaryRow};
use serde::{Deserialize, Serialize};

use super::difference::{Difference, Hashes};

/// The route on a link.
pub(super) const PATH: &str = "/link/replication";
/// How long the primary waits for a change.
pub(super) const WAIT: Duration = Duration::from_secs(20);

/// Why a secondary asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// For the next change.
    Wait,
    /// For the present entries.
    Look,
    /// To become the primary, with the last entries of the present one.
    Succeed,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ask {
    pub(super) purpose: Purpose,
    pub(super) token: Hidden,
    pub(super) known: Option<PrimaryRow>,
    pub(super) hashes: Hashes,
}

/// The row that the secondary has once it has applied the difference, or why it gets none.
pub(super) type Answer = Result<(PrimaryRow, Difference), String>;
