//! Why a call did not succeed, and which outcomes are compared between endpoints.

use std::fmt;

use callboard_proto::api::meta::READ_INSTANCES;
use callboard_proto::api::traffic::FailureCount;

/// Why a call did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// An HTTP status of 300 or more.
    Status(u16),
    /// A gRPC status other than `OK`.
    Grpc(u8),
    /// No connection could be opened.
    Connect,
    /// The connection ended before the response did.
    Broken,
    /// No response arrived in time.
    Timeout,
    /// The caller stopped waiting.
    Cancelled,
    /// A stream or connection was given up before it delivered anything of note.
    Silent,
    /// An intention refused the call.
    Denied,
    /// A certificate of the handshake has expired or is not valid yet.
    CertificateTime,
    /// A rate limit refused the call.
    RateLimited,
    /// A service that demands mutual TLS refused a caller without a certificate.
    Plaintext,
    /// The call found no endpoint.
    NoEndpoint,
    /// Access control hides the instances.
    Hidden(HiddenBy),
    /// A limit of the caller is reached.
    Overloaded,
    /// An inbound port could not connect to its application.
    Unreachable,
    /// An inbound port is at its limit of concurrent requests.
    ServerLimit,
    /// The application behind an inbound port is shutting down.
    Closing,
    /// The application recorded a failure itself.
    Other,
    /// The handler of a server has panicked.
    Panic,
    /// The server's certificate is from an unknown CA, or for another name.
    CertificateUntrusted,
}

/// The permission that a token lacks to see instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HiddenBy {
    /// `node:read` on their nodes.
    NodeRead,
    /// `service:read` on the service or its proxy.
    ServiceRead,
    /// Consul does not name it.
    Unknown,
}

impl HiddenBy {
    pub(crate) fn named(permission: &str) -> Self {
        [Self::NodeRead, Self::ServiceRead]
            .into_iter()
            .find(|known| known.as_str() == permission)
            .unwrap_or(Self::Unknown)
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::NodeRead => "node:read",
            Self::ServiceRead => "service:read",
            Self::Unknown => READ_INSTANCES,
        }
    }
}

/// The kinds of outcome that are compared between endpoints, from the most to the least harmless.
/// Those between the first and the last may be the right response, so they count only against an
/// endpoint whose peers do not give them.
///
/// `history` and `recent_calls` store a class in three bits, so there is no room for a ninth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    Good,
    NotFound,
    Redirect,
    Invalid,
    Forbidden,
    Throttled,
    Silent,
    Failed,
}

impl Failure {
    /// Reports whether the caller stopped waiting, as it does at an overloaded endpoint.
    pub(crate) fn is_unanswered(self) -> bool {
        matches!(self, Self::Timeout | Self::Cancelled)
    }

    /// Reports whether this may be the right response, as a 404 may. Its time is then the latency
    /// of the endpoint.
    pub(crate) fn is_response(self) -> bool {
        self.class().is_some_and(|class| class < Class::Silent)
    }

    /// Returns its class; none for a refusal by Callboard itself, which says nothing about an
    /// endpoint.
    pub(crate) fn class(self) -> Option<Class> {
        Some(match self {
            Self::Denied
            | Self::RateLimited
            | Self::Plaintext
            | Self::NoEndpoint
            | Self::Hidden(_)
            | Self::Overloaded => return None,
            // gRPC: NOT_FOUND.
            Self::Status(404) | Self::Grpc(5) => Class::NotFound,
            Self::Status(..400) => Class::Redirect,
            // gRPC: PERMISSION_DENIED, UNAUTHENTICATED.
            Self::Status(401 | 403) | Self::Grpc(7 | 16) => Class::Forbidden,
            Self::Status(429) => Class::Throttled,
            // gRPC: CANCELLED, INVALID_ARGUMENT, ALREADY_EXISTS, FAILED_PRECONDITION, ABORTED,
            // OUT_OF_RANGE, UNIMPLEMENTED.
            Self::Status(400..500) | Self::Grpc(1 | 3 | 6 | 9..=12) => Class::Invalid,
            Self::Silent => Class::Silent,
            _ => Class::Failed,
        })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Status(status) => return write!(f, "status {status}"),
            Self::Grpc(status) => return write!(f, "gRPC status {status}"),
            Self::Hidden(by) => return write!(f, "{}{}", FailureCount::TOKEN_LACKS, by.as_str()),
            Self::Connect => FailureCount::NO_CONNECTION,
            Self::CertificateTime => FailureCount::CERTIFICATE_TIME,
            Self::CertificateUntrusted => FailureCount::CERTIFICATE_UNTRUSTED,
            Self::Broken => "broken connection",
            Self::Timeout => "timeout",
            Self::Cancelled => "cancelled by the caller",
            Self::Panic => "the handler panicked",
            Self::Silent => "no data",
            Self::Denied => FailureCount::DENIED,
            Self::RateLimited => FailureCount::RATE_LIMITED,
            Self::NoEndpoint => FailureCount::NO_INSTANCE,
            Self::Overloaded => "limit of the caller",
            Self::Plaintext => FailureCount::PLAINTEXT,
            Self::Unreachable => FailureCount::UNREACHABLE,
            Self::ServerLimit => "limit of the server",
            Self::Closing => "application shutting down",
            Self::Other => FailureCount::OTHER,
        })
    }
}
