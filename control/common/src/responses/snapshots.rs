//! The state of the scheduled snapshots.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `/v1/operator/snapshots`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SnapshotReport {
    /// The leader.
    pub node: String,
    /// The time between two snapshots; null if the leader has no schedule.
    pub interval_seconds: Option<u64>,
    /// The newest snapshot.
    pub file: Option<String>,
    /// Its age.
    pub age_seconds: Option<u64>,
    /// Whether the leader has only just begun to save one.
    #[serde(default)]
    pub is_saving: bool,
    /// Why the last attempt failed.
    pub error: Option<String>,
}
