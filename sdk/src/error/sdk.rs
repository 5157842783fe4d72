//! The error type of the SDK. Each variant says what was attempted and what is true afterwards.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;

use super::call::{CallError, Reason};
use super::cause::Cause;

/// Why an operation of the SDK failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting cannot be used. Nothing was started.
    #[error("setting {setting}: {reason}")]
    Config {
        /// The setting.
        setting: &'static str,
        /// What is wrong with it, and what is accepted.
        reason: String,
    },
    /// No server could be reached, or the connection broke. A write may have taken effect if the
    /// connection broke after the request was sent.
    #[error("{doing}: no response from {server}")]
    Unreachable {
        /// The operation that was attempted.
        doing: String,
        /// The server that was tried last.
        server: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The server did not respond in time. A write may or may not have taken effect.
    #[error("{doing}: {server} did not respond within {after:?}")]
    Timeout {
        /// The operation that was attempted.
        doing: String,
        /// The server.
        server: String,
        /// The time allowed.
        after: Duration,
    },
    /// The server responded with an error. After a 4xx nothing was changed.
    #[error(
        "{doing}: {server} responded with {status}{}{text}",
        if text.is_empty() { "" } else { ": " }
    )]
    Status {
        /// The operation that was attempted.
        doing: String,
        /// The server.
        server: String,
        /// The status.
        status: StatusCode,
        /// The text of the response, truncated to 1 KiB.
        text: String,
    },
    /// The server's response does not have the documented form. Nothing of it was used.
    #[error("{doing}: unexpected response")]
    Answer {
        /// The operation that was attempted.
        doing: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// A limit was reached. Nothing was changed.
    #[error("{what}: limit of {max} reached")]
    Bound {
        /// The limited resource.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// The client was shut down. Nothing was changed.
    #[error("the client was shut down")]
    Closed,
    /// A name is invalid.
    #[error("{doing}: {source}")]
    Name {
        /// The operation that was attempted.
        doing: &'static str,
        /// What is wrong with the name.
        #[source]
        source: callboard_proto::name::NameError,
    },
    /// The registration was not confirmed within [`crate::Service::patience`]. The registration was
    /// cancelled.
    #[error("registering {instance}: not confirmed within {after:?}")]
    NotRegistered {
        /// The instance.
        instance: String,
        /// The time allowed.
        after: Duration,
        /// The last failure.
        #[source]
        source: Option<Arc<Error>>,
    },
    /// There were not enough endpoints in time. The watch continues.
    #[error("waiting for {service}: {known} of {wanted} endpoints after {after:?}")]
    NotReady {
        /// The service.
        service: String,
        /// How many endpoints may be called.
        known: usize,
        /// How many were requested.
        wanted: usize,
        /// The time allowed.
        after: Duration,
    },
    /// The registry no longer lists most of a service's endpoints, but some of them still accept
    /// connections. The previous snapshot is kept for now.
    #[error(
        "watching {service}: the registry no longer lists {missing} endpoints{} (now {listed}), \
         but {answered} of {dialled} dialed still accept connections; keeping the previous \
         snapshot",
        if listed < missing { "" } else { " as healthy at their addresses" }
    )]
    Doubted {
        /// The service.
        service: String,
        /// How many endpoints the registry lists.
        listed: usize,
        /// How many of the known endpoints it no longer lists.
        missing: usize,
        /// How many of the dialed endpoints accepted a connection.
        answered: usize,
        /// How many of the missing endpoints were dialed.
        dialled: usize,
    },
    /// The registry has instances of a service that the token may not read. The snapshot has the
    /// others, and follows a change of the token's permissions.
    #[error("access control hides instances of {service}: the token lacks {permission}")]
    #[non_exhaustive]
    Hidden {
        /// The service.
        service: String,
        /// The missing permission: `node:read` on their nodes, or `service:read` on the service or
        /// its proxy.
        permission: &'static str,
    },
    /// The value of a key cannot be decoded, or encoded. The last good value stays.
    #[error("unexpected value of key {key:?}")]
    Decode {
        /// The key.
        key: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The key is in use for something other than a lock, or for a semaphore with another limit.
    /// Nothing was changed.
    #[error("key {key:?} is in use for another purpose")]
    LockConflict {
        /// The key.
        key: String,
    },
    /// The lock was not acquired in time. Nothing is held.
    #[error("locking {key:?}: not acquired within {after:?}")]
    NotLocked {
        /// The key.
        key: String,
        /// The time allowed.
        after: Duration,
    },
    /// A connection to a service was refused, because of the certificate of its caller or by the
    /// intentions.
    #[error("refusing a caller of {service}: {reason}")]
    CallerRefused {
        /// The service that was called.
        service: String,
        /// The reason.
        reason: String,
    },
    /// A call to a service failed. Every attempt is listed.
    #[error(transparent)]
    Call(#[from] Box<CallError>),
    /// A request cannot be built. Nothing was sent.
    #[error("invalid {part} of a request: {reason}")]
    #[non_exhaustive]
    InvalidRequest {
        /// The path, query, header or body.
        part: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// A watched key had no good value in time. The watch continues.
    #[error("waiting for key {key:?}: {}", why_no_value(*is_absent, *after, source.as_deref()))]
    #[non_exhaustive]
    NoValue {
        /// The key or the prefix.
        key: String,
        /// The time allowed.
        after: Duration,
        /// Whether the registry has responded that the key does not exist.
        is_absent: bool,
        /// Why the value cannot be decoded, or the failure of the registry.
        #[source]
        source: Option<Arc<Error>>,
    },
}

/// Includes the cause, because a program that cannot start often prints only this text.
fn why_no_value(is_absent: bool, after: Duration, cause: Option<&Error>) -> String {
    match cause {
        _ if is_absent => format!("it does not exist after {after:?}"),
        Some(cause) => format!("no usable value after {after:?}: {}", super::chain(cause)),
        None => format!("no response from the registry after {after:?}"),
    }
}

impl Error {
    /// Returns whether the same operation may succeed later without a change to its input.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Error::Unreachable { .. }
            | Error::Timeout { .. }
            | Error::Answer { .. }
            | Error::NotRegistered { .. }
            | Error::Doubted { .. }
            | Error::NotReady { .. }
            | Error::NoValue { .. }
            | Error::NotLocked { .. } => true,
            Error::Status { status, .. } => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            Error::Call(call) => call.is_retryable(),
            Error::Config { .. }
            | Error::Bound { .. }
            | Error::Closed
            | Error::InvalidRequest { .. }
            | Error::Name { .. }
            | Error::Decode { .. }
            | Error::CallerRefused { .. }
            | Error::Hidden { .. }
            | Error::LockConflict { .. } => false,
        }
    }

    /// Returns whether a timeout or a deadline has passed: while waiting for a response, its body,
    /// a lock, a value or endpoints. A connect timeout is [`Reason::Connect`] instead.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        match self {
            Error::Timeout { .. }
            | Error::NotRegistered { .. }
            | Error::NotReady { .. }
            | Error::NoValue { .. }
            | Error::NotLocked { .. } => true,
            Error::Call(call) => matches!(call.reason, Reason::Timeout | Reason::Deadline),
            _ => self.has_timed_out_io_cause(),
        }
    }

    fn has_timed_out_io_cause(&self) -> bool {
        std::iter::successors(self.source(), |&cause| cause.source())
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|error| error.kind() == io::ErrorKind::TimedOut)
    }

    /// Returns whether the registry refused the request with a 4xx, or a setting cannot be used,
    /// which waiting does not cure.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Error::Config { .. } => true,
            Error::Status { status, .. } => {
                status.is_client_error() && *status != StatusCode::TOO_MANY_REQUESTS
            }
            _ => false,
        }
    }

    /// Returns the status of the response, if a server responded with an error.
    #[must_use]
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Error::Status { status, .. } => Some(*status),
            _ => None,
        }
    }
}
