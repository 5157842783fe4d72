//! The row with the settings of automatic server management.

use callboard_proto::Index;
use serde::{Deserialize, Serialize};

use crate::command::AutopilotSettings;

/// The settings and their indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotRow {
    /// The settings.
    pub settings: AutopilotSettings,
    /// The index of their creation.
    pub created: Index,
    /// The index of their last change.
    pub modified: Index,
}
