//! The settings of automatic server management. `callboard_cluster` acts on them.

use std::time::Duration;

use callboard_proto::Index;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The settings of automatic server management, shared by all nodes. The first leader writes those
/// of its configuration; afterwards only this row applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotSettings {
    /// Whether failed servers are removed from the voters.
    pub cleanup: bool,
    /// The maximum time since the leader's last contact with a healthy server.
    pub contact_max: Duration,
    /// The maximum number of log entries that a server may lag behind to be healthy and to become
    /// a voter.
    pub trailing_max: u64,
    /// The minimum number of voters.
    pub voters_min: u64,
    /// How long a server must be healthy before it becomes a voter, or have failed before it is
    /// removed.
    pub stabilization: Duration,
    /// Settings of Consul Enterprise; stored for clients that read them, without effect.
    pub commercial: CommercialSettings,
}

impl Default for AutopilotSettings {
    /// The defaults of Consul.
    fn default() -> AutopilotSettings {
        AutopilotSettings {
            cleanup: true,
            contact_max: Duration::from_millis(200),
            trailing_max: 250,
            voters_min: 0,
            stabilization: Duration::from_secs(10),
            commercial: CommercialSettings::default(),
        }
    }
}

/// Settings that clients may write and that have no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommercialSettings {
    /// The metadata key for redundancy zones.
    pub redundancy_zone_tag: Text,
    /// Whether automatic migration to new versions is disabled.
    pub upgrade_migration_disabled: bool,
    /// The metadata key for versions.
    pub upgrade_version_tag: Text,
}

/// A write to the settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AutopilotCommand {
    /// Writes the initial settings, unless there are any.
    Begin(AutopilotSettings),
    /// Replaces the settings.
    Set {
        /// The new settings.
        settings: AutopilotSettings,
        /// Only if this is the index of their last change; zero means that there must be none.
        cas: Option<Index>,
    },
}
