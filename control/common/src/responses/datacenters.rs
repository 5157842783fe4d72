//! Links, copies and replication between datacenters, as operators see them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A datacenter, as one server sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DatacenterReport {
    /// Its name.
    pub name: String,
    /// Whether the responding server belongs to it.
    pub local: bool,
    /// Whether it is the primary.
    pub primary: bool,
    /// The number of its known servers.
    pub servers: usize,
    /// The link to it; missing for the local datacenter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkReport>,
    /// The copies of its services; missing without a known server, and for the local datacenter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<CopiesReport>,
    /// The replication of its global entries; only for a primary that is not local.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<ReplicationReport>,
    /// Whether it is expelled; it has no link then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expelled: bool,
    /// How another secondary fares with the primary's entries; missing while its link is down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following: Option<FollowingReport>,
}

/// The replication in another secondary.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct FollowingReport {
    /// Why it fails; null while it is current.
    pub error: Option<String>,
    /// Whether it has newer entries of the primary than the local secondary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ahead: bool,
}

/// Whether a link works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    /// A server responds, and has a leader.
    Up,
    /// A server responds, but has no leader.
    Leaderless,
    /// The attempt to connect has not ended yet.
    Connecting,
    /// No server responds.
    Down,
}

/// A link to another datacenter.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LinkReport {
    /// Whether it works.
    pub state: LinkState,
    /// The smoothed round trip, if one was ever measured.
    pub round_trip_seconds: Option<f64>,
    /// The time since the last response, if there was one since the start of the server.
    pub last_contact_seconds: Option<f64>,
    /// Why it is down.
    pub error: Option<String>,
}

/// The copies of the services of one datacenter.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct CopiesReport {
    /// The number of copied services.
    pub services: u32,
    /// How many of them receive no changes.
    pub stale: u32,
    /// For how long the oldest may have missed changes.
    pub age_seconds: f64,
}

/// The replication of the primary's global entries.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReplicationReport {
    /// For how long it has failed, at most since the start of the server; 0 while it works, null
    /// before the first result.
    pub lag_seconds: Option<f64>,
    /// Why it fails.
    pub error: Option<String>,
}

/// How a promotion went.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Promotion {
    /// Why the former primary did not hand over; null unless the promotion had to be forced.
    pub handover_error: Option<String>,
}

/// The header of a restore that names the server and the file with what it has replaced.
pub const REPLACED: &str = "X-Callboard-Replaced";

/// What the restore of a snapshot would do, besides turning back the keys.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestoreEffect {
    /// Whether the snapshot is of another cluster, or does not name its own.
    pub is_foreign: bool,
    /// What this datacenter would lose, or get back in an older form.
    pub lost: Vec<String>,
    /// The secondaries that would keep the global entries among that, and stop replicating.
    pub kept_in: Vec<String>,
    /// The deletions, changes and denials that stay in effect, although the snapshot is older.
    pub still_revoked: Vec<String>,
    /// Whether the server first saves what the restore replaces.
    pub can_be_undone: bool,
}
