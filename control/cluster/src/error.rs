//! Errors of the replicated registry.

use std::sync::Arc;

use callboard_registry::Refusal;

/// How the text of [`Refusal::Quota`] begins.
pub(crate) const QUOTA_REACHED: &str = "the registry has reached its quota";
/// How the leader's text begins when a token lacks a permission.
const DENIED: &str = "Permission denied";

/// Why a read or a write failed, and whether a write took effect.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// No leader is known. Nothing was written.
    #[error("No cluster leader")]
    NoLeader,
    /// The Raft log refused the write, or its result is unknown.
    #[error("write failed: {0}")]
    Propose(Arc<callboard_consensus::Error>),
    /// The request was forwarded to the leader and failed there or on the way. It may have taken
    /// effect.
    #[error("write failed: {0}")]
    Forwarded(Arc<str>),
    /// The write took effect, but this node did not apply it in time: reads on this node may not
    /// show it yet.
    #[error("written, but this node lags behind the leader")]
    Behind,
    /// The command does not fit the state. Nothing was written.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The node is stopping. The write may have taken effect.
    #[error("the control node is stopping")]
    Stopping,
    /// The registry of this node differs from the leader's. Nothing was written.
    #[error(
        "the registry of this server differs from the leader's and is being replaced; use another \
         server"
    )]
    Diverged,
}

impl Error {
    /// Whether the leader refused the request because its token lacks a permission.
    ///
    /// Only the text tells: `RequestError` has no variant for a denial, and nodes of earlier
    /// releases could not decode a new one.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self, Error::Forwarded(reason) if reason.contains(DENIED))
    }

    /// The error for the text with which the leader refused a request. A reached quota is sent as
    /// text, which every release reads, and gets its type back here.
    pub(crate) fn from_leader(reason: String) -> Error {
        if reason.starts_with(QUOTA_REACHED) {
            Refusal::Quota(reason).into()
        } else {
            Error::Forwarded(reason.into())
        }
    }

    /// The leader's response is of another type than the request requires.
    pub(crate) fn unexpected_response() -> Error {
        Error::Forwarded("the leader sent an unexpected type of response".into())
    }
}
