//! Errors of the replicated registry.

use std::sync::Arc;

use callboard_registry::Refusal;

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
    /// The leader found that the token of a client agent lacks a permission. Nothing was written.
    #[error("write failed: {0}")]
    Denied(Arc<str>),
    /// The write took effect, but this node did not apply it in time: reads on this node may not
    /// show it yet.
    #[error("written, but this node lags behind the leader")]
    Behind,
    /// The command does not fit the state. Nothing was written.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The named member could not read the write. Nothing was written.
    #[error("{0} last ran a release that cannot store this write; upgrade or remove it first")]
    NeedsUpgrade(Arc<str>),
    /// The node is stopping. The write may have taken effect.
    #[error("the control node is stopping")]
    Stopping,
    /// The registry of this node differs from the leader's. Nothing was written.
    #[error(
        "the registry of this server differs from the leader's and is being replaced; use another \
         server"
    )]
    Diverged,
    /// This server belongs to the cluster of a server with that address, but has lost its data and
    /// begun another one. Nothing was written.
    #[error(
        "this server has lost its data, and its cluster runs at {0}; stop it, delete its data \
         directory, and start it with retry_join and without bootstrap"
    )]
    Displaced(Arc<str>),
}

impl Error {
    /// Whether the write may be in the log of this node, and be committed later.
    #[must_use]
    pub fn may_be_pending(&self) -> bool {
        let Error::Propose(cause) = self else {
            return false;
        };
        matches!(**cause, callboard_consensus::Error::OutcomeUnknown { .. })
    }

    /// The leader's response is of another type than the request requires.
    pub(crate) fn unexpected_response() -> Error {
        Error::Forwarded("the leader sent an unexpected type of response".into())
    }
}
