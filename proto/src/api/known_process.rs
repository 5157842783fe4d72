//! What the registry keeps about processes that the catalog does not have.

use serde::{Deserialize, Serialize};

use super::traffic::{EdgeCertificate, EdgeRoute};

/// An edge, or a missed worker, as one leader leaves it to the next. The registry stores this, so its
/// fields stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownProcess {
    /// The service under whose name it calls.
    pub service: String,
    /// The name of its host; empty if it is unknown.
    pub host: String,
    /// False for a worker.
    pub is_edge: bool,
    /// If it is missed, the time of its last summary in seconds since 1970.
    pub missed_since: Option<u64>,
    /// Whether it is missed after a regular stop.
    pub is_stopped: bool,
    /// The routes of an edge, as its last summary had them.
    pub routes: Vec<EdgeRoute>,
    /// The same for its certificates.
    pub certificates: Vec<EdgeCertificate>,
}
