//! The xDS resources that clients reject.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Configuration that a client has rejected. The client keeps the version that it had before.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Rejection {
    /// The node that serves the client's stream.
    pub node: String,
    /// The ID of the client; for Envoy, that of its registration.
    pub client: String,
    /// The client's own service, if it names one.
    pub service: String,
    /// The type of the resource, and its name if it is known.
    pub resource: String,
    /// The client's error message.
    pub reason: String,
}

/// The rejections at several nodes.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RejectionReport {
    /// The current rejections.
    pub rejections: Vec<Rejection>,
    /// The servers that did not report theirs, with the reason.
    pub unknown: BTreeMap<String, String>,
}
