//! `/v1/operator/autopilot/…`: the settings of automatic server management, and the health of
//! servers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::duration::GoDuration;
use crate::index::Index;
use crate::json::null_as_empty;
use crate::text::Text;

/// The settings. A write replaces all of them; omitted ones become zero.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotConfig {
    /// Whether failed servers are removed from the voters.
    pub cleanup_dead_servers: bool,
    /// The maximum time since the leader's last contact with a healthy server.
    pub last_contact_threshold: GoDuration,
    /// The maximum number of log entries that a healthy server may lag behind.
    pub max_trailing_logs: u64,
    /// The minimum number of voters.
    pub min_quorum: u64,
    /// How long a new server must be healthy before it becomes a voter.
    pub server_stabilization_time: GoDuration,
    /// Stored without effect: the metadata key for redundancy zones.
    pub redundancy_zone_tag: Text,
    /// Stored without effect: whether automatic migration to new versions is disabled.
    pub disable_upgrade_migration: bool,
    /// Stored without effect: the metadata key for versions.
    pub upgrade_version_tag: Text,
    /// The index of their creation; ignored in requests.
    pub create_index: Index,
    /// The index of their last change; ignored in requests.
    pub modify_index: Index,
}

/// The health of all servers.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AutopilotHealth {
    /// Whether every server is healthy.
    pub healthy: bool,
    /// The number of servers that may fail without losing the quorum.
    pub failure_tolerance: u64,
    /// The servers.
    #[serde(deserialize_with = "null_as_empty")]
    pub servers: Vec<ServerHealth>,
}

/// The health of one server.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerHealth {
    /// Its node's UUID.
    #[serde(rename = "ID")]
    pub id: Text,
    /// Its node's name.
    pub name: Text,
    /// Its address for other servers.
    pub address: Text,
    /// Its gossip status: `alive`, `leaving`, `left`, `failed` or `none`.
    pub serf_status: Text,
    /// The version of its interface.
    pub version: Text,
    /// Whether it is the leader.
    pub leader: bool,
    /// How long ago it last responded to the leader.
    pub last_contact: GoDuration,
    /// The term of the last log entry that it is known to store.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    /// Whether it responds and keeps up with the log.
    pub healthy: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// The time of the last change of its health, RFC 3339.
    pub stable_since: Text,
}

/// The leader's complete view of the servers.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AutopilotState {
    /// Whether every server is healthy.
    pub healthy: bool,
    /// The number of servers that may fail without losing the quorum.
    pub failure_tolerance: u64,
    /// The failure tolerance with redundancy zones, which are not supported.
    pub optimistic_failure_tolerance: u64,
    /// The servers by the UUIDs of their nodes.
    #[serde(deserialize_with = "null_as_empty")]
    pub servers: BTreeMap<Text, ServerState>,
    /// The UUID of the leader's node.
    pub leader: Text,
    /// The UUIDs of the voters' nodes.
    #[serde(deserialize_with = "null_as_empty")]
    pub voters: Vec<Text>,
}

/// One server in the leader's view.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerState {
    /// Its node's UUID.
    #[serde(rename = "ID")]
    pub id: Text,
    /// Its node's name.
    pub name: Text,
    /// Its address for other servers.
    pub address: Text,
    /// Its gossip status: `alive`, `leaving`, `left`, `failed` or `none`.
    pub node_status: Text,
    /// The version of its interface.
    pub version: Text,
    /// How long ago it last responded to the leader.
    pub last_contact: GoDuration,
    /// The term of the last log entry that it is known to store.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    /// Whether it responds and keeps up with the log.
    pub healthy: bool,
    /// The time of the last change of its health, RFC 3339.
    pub stable_since: Text,
    /// Whether it never becomes a voter.
    pub read_replica: bool,
    /// `leader`, `voter` or `non-voter`.
    pub status: Text,
    /// The metadata of its node.
    pub meta: Option<BTreeMap<Text, Text>>,
    /// `voter`.
    pub node_type: Text,
}
