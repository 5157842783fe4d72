//! The xDS resources that connected clients have rejected, until they accept a later version or
//! disconnect.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::gauge::Gauge;

/// The maximum number of rejections that a node lists. One wrong rule can affect every client.
const LISTED_MAX: usize = 100;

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

/// The rejections at this node.
#[derive(Clone, Default)]
pub struct Rejections {
    all: Arc<Mutex<BTreeMap<u64, Rejection>>>,
    pub(super) count: Gauge,
}

/// Keeps a rejection listed until it is dropped.
pub struct RejectionGuard {
    list: Rejections,
    key: u64,
}

impl Rejections {
    /// Lists a rejection.
    #[must_use]
    pub fn add(&self, rejection: Rejection) -> RejectionGuard {
        let mut all = self.all.lock();
        let key = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(key, rejection);
        self.count.inc();
        RejectionGuard {
            list: self.clone(),
            key,
        }
    }

    /// The oldest rejections.
    #[must_use]
    pub fn list(&self) -> Vec<Rejection> {
        self.all.lock().values().take(LISTED_MAX).cloned().collect()
    }
}

impl Drop for RejectionGuard {
    fn drop(&mut self) {
        self.list.all.lock().remove(&self.key);
        self.list.count.dec();
    }
}
