//! The index of the last change of each table.

use callboard_proto::Index;
use serde::{Deserialize, Serialize};

/// The index of the last change of each table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableIndexes {
    pub(crate) nodes: Index,
    pub(crate) services: Index,
    pub(crate) checks: Index,
    pub(crate) kv: Index,
    pub(crate) sessions: Index,
    /// The last time that a service lost its last instance.
    pub(crate) extinction: Index,
}
