//! The state of a move from Consul.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response of `/v1/operator/bridge`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a field of the response"
)]
pub struct BridgeReport {
    /// Whether a move has begun, and its bridge has not yet removed its rows.
    pub moving: bool,
    /// `Consul` or `Callboard`; empty if neither leads.
    pub leader: String,
    /// Whether a bridge is active.
    pub active: bool,
    /// Whether the move came from a snapshot, and waits for `callboard bridge resume`.
    pub restored: bool,
    /// Whether the move is still stored in keys, until a bridge takes it over.
    pub in_keys: bool,
}
