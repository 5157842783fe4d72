//! Reads the texts of refusals between nodes, and of reported failures.

use serde::{Deserialize, Serialize};

/// How the refusal of a write begins when the registry is full.
pub const QUOTA_REACHED: &str = "the registry has reached its quota";
/// How the refusal of a node begins that has the identity of a running member.
pub const DUPLICATE_IDENTITY: &str = "the identity of this node";

/// Why a leader has refused a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// The token lacks a permission.
    Denied,
    /// The registry has reached its quota.
    Quota,
    /// Only the text tells.
    #[default]
    #[serde(other)]
    Other,
}

impl FailureKind {
    /// Reads the text of a leader that states no kind.
    #[must_use]
    pub fn of_text(reason: &str) -> FailureKind {
        if reason.starts_with(QUOTA_REACHED) {
            FailureKind::Quota
        } else if reason.contains("Permission denied") {
            FailureKind::Denied
        } else {
            FailureKind::Other
        }
    }
}

/// Whether a member has refused a join because the identity of the node is in use.
#[must_use]
pub fn is_duplicate_identity(reason: &str) -> bool {
    reason.starts_with(DUPLICATE_IDENTITY)
}

/// The status with which a call has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallStatus {
    /// A status of HTTP.
    Http(u16),
    /// A status of gRPC.
    Grpc(u16),
}

impl CallStatus {
    /// Reads the cause in a summary of traffic.
    #[must_use]
    pub fn of_cause(cause: &str) -> Option<CallStatus> {
        let number = |prefix| cause.strip_prefix(prefix)?.split(' ').next()?.parse().ok();
        let http = number("status ").map(CallStatus::Http);
        http.or_else(|| number("gRPC status ").map(CallStatus::Grpc))
    }

    /// Whether the response may be the right one, such as status 404. A balancer holds it against
    /// an endpoint only if its peers do not have it.
    #[must_use]
    pub fn is_doubtful(self) -> bool {
        match self {
            CallStatus::Http(status) => status < 500,
            // All but UNKNOWN, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL, UNAVAILABLE and
            // DATA_LOSS.
            CallStatus::Grpc(status) => !matches!(status, 2 | 4 | 8 | 13..=15),
        }
    }
}
