//! The response of `/v1/config-plan`, which the API writes and `callboard config apply` carries out.

use callboard_proto::config_entry::ConfigEntry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum size of the wanted entries as JSON, in bytes. A node forwards no larger request.
pub const WANTED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The writes that lead to a set of config entries.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigPlan {
    /// Unless a step has an obstacle, the entries are valid after each one.
    pub steps: Vec<ConfigStep>,
    /// The stored entries that are not in the set and stay, as `kind/name`.
    pub kept: Vec<String>,
}

/// The write or the deletion of one entry.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigStep {
    /// The kind of the entry.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The entry before this step; null for a new one.
    pub before: Option<ConfigEntry>,
    /// The wanted entry; null for a deletion.
    pub after: Option<ConfigEntry>,
    /// The present index of the entry, for `?cas=`.
    pub modify_index: u64,
    /// Whether a later step writes the entry again: a resolver keeps its former subsets until no rule
    /// names them.
    pub interim: bool,
    /// Why the step would be refused.
    pub obstacle: Option<ConfigObstacle>,
}

/// Why a step would be refused.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub enum ConfigObstacle {
    /// The token lacks a permission. No step of the plan was validated then.
    Denied(String),
    /// The entry is invalid, or contradicts another.
    Invalid(String),
}
