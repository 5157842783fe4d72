//! The errors of this crate.

use http::StatusCode;

/// Why a copy or a step of a move has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request got no response, or was refused.
    #[error(
        "{}",
        callboard_common::text::mask::mask(&callboard::internal::chain(.0)).replace('\n', " ")
    )]
    Request(callboard::Error),
    /// The addresses or settings do not fit together.
    #[error("{0}")]
    Settings(String),
    /// A token has too few rights.
    #[error("{0}")]
    Denied(String),
    /// The state of a cluster or of the move does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// No bridge runs.
    #[error("no bridge is active")]
    NoBridge,
    /// The move is over.
    #[error("no bridge is active: the migration {0}")]
    Ended(&'static str),
    /// The bridge has not responded in time.
    #[error("the bridge does not respond, or is still copying; read its output")]
    Silent,
    /// Any other reason.
    #[error("{0}")]
    Failed(String),
}

impl From<callboard::Error> for Error {
    fn from(error: callboard::Error) -> Self {
        Error::Request(error)
    }
}

impl Error {
    pub(crate) fn failed(reason: impl Into<String>) -> Self {
        Error::Failed(reason.into())
    }

    pub(crate) fn status(&self) -> Option<StatusCode> {
        if let Error::Request(callboard::Error::Status { status, .. }) = self {
            Some(*status)
        } else {
            None
        }
    }

    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Error::Denied(_)) || self.status() == Some(StatusCode::FORBIDDEN)
    }

    /// Whether the cluster has failed, and not the request.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Error::Request(callboard::Error::Status { status, text, .. }) => {
                Outage::of(*status, text).is_some()
            }
            Error::Request(
                callboard::Error::Unreachable { .. } | callboard::Error::Timeout { .. },
            ) => true,
            _ => false,
        }
    }
}

/// A response that says nothing about the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// The request was not carried out.
    Busy,
    /// It may have been carried out.
    Interrupted,
}

/// Parts of Consul's texts for a request that has not begun.
const BUSY: [&str; 8] = [
    "No cluster leader",
    "No known Consul servers",
    "getting client",
    "rate limit",
    "Raft leader not found",
    "Not ready to serve consistent reads",
    "leadership transfer in progress",
    "timed out enqueuing operation",
];

/// Parts of Consul's texts for a request whose result is unknown.
const INTERRUPTED: [&str; 9] = [
    "leadership lost",
    "not the leader",
    "call: EOF",
    "stream closed",
    "session shutdown",
    "raft is already shutdown",
    "making call: read tcp",
    "making call: write tcp",
    "i/o ",
];

impl Outage {
    /// Consul responds with 500 both in an outage and to an invalid row, so only the text tells
    /// them apart.
    pub(crate) fn of(status: StatusCode, body: &str) -> Option<Outage> {
        let says = |parts: &[&str]| parts.iter().any(|part| body.contains(part));
        match status.as_u16() {
            429 | 503 => Some(Outage::Busy),
            500 if says(&BUSY) => Some(Outage::Busy),
            500 if says(&INTERRUPTED) => Some(Outage::Interrupted),
            502 | 504 => Some(Outage::Interrupted),
            _ => None,
        }
    }
}
