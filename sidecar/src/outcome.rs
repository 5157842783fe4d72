//! How a call ends: its outcome, and the kinds of failure that the sidecar itself reports.
//!
//! Responses, metrics and logs share these names. This is the only place that chooses the status
//! for a failure.

use callboard::balance::Outcome;
use callboard::internal::Rejection;
use callboard::internal::balance::Failure as Cause;
use http::{HeaderName, StatusCode};

/// The header with the kind of failure. Only responses of a sidecar itself have it.
pub(crate) const ERROR_HEADER: HeaderName = HeaderName::from_static("x-callboard-error");
/// The header or trailer with the status of a gRPC call.
pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// The header with the text of a failure for gRPC clients.
pub(crate) const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// How a request or a raw connection ended, in the order of the counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    Success,
    /// A failure by the SDK's classifier, a broken connection, or a refusal by the sidecar.
    Failure,
    /// It timed out, or the client cancelled it.
    Unanswered,
}

impl CallOutcome {
    pub(crate) const ALL: [CallOutcome; 3] = [
        CallOutcome::Success,
        CallOutcome::Failure,
        CallOutcome::Unanswered,
    ];

    /// The name in metrics, log lines and spans.
    pub(crate) fn name(self) -> &'static str {
        match self {
            CallOutcome::Success => "success",
            CallOutcome::Failure => "failure",
            CallOutcome::Unanswered => "unanswered",
        }
    }
}

impl From<Outcome> for CallOutcome {
    fn from(outcome: Outcome) -> CallOutcome {
        match outcome {
            Outcome::Success => CallOutcome::Success,
            Outcome::Failed | Outcome::ConnectFailed => CallOutcome::Failure,
        }
    }
}

/// The kinds of failure, in the order of their counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request cannot be forwarded as it is.
    BadRequest,
    /// The host is not a name in the catalog.
    NoRoute,
    /// The limit of open services is reached.
    TooManyServices,
    /// The service has no instance that may be called.
    NoEndpoint,
    /// No instance accepted a connection.
    Connect,
    /// The connection ended before the response.
    Reset,
    /// The response did not start in time.
    Timeout,
    /// The application behind the inbound port is shutting down.
    Closing,
    /// The limit of concurrent requests is reached.
    Overloaded,
    /// The client stopped sending its request.
    ClientTimeout,
    /// The request uses a part of the protocol that cannot be forwarded.
    Unsupported,
    /// The response of the instance cannot be forwarded.
    BadResponse,
    /// The intentions do not allow the caller, or it has no certificate.
    Denied,
    /// The client abandoned its request. No client receives this; it is only counted and logged.
    Cancelled,
    /// The rate limit of the application is reached.
    RateLimited,
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Failure {
        match rejection {
            Rejection::Denied | Rejection::Plaintext => Failure::Denied,
            Rejection::RateLimited => Failure::RateLimited,
            _ => Failure::Connect,
        }
    }
}

impl Failure {
    /// All kinds, in the order of their counters.
    pub(crate) const ALL: [Failure; 15] = [
        Failure::BadRequest,
        Failure::NoRoute,
        Failure::TooManyServices,
        Failure::NoEndpoint,
        Failure::Connect,
        Failure::Reset,
        Failure::Timeout,
        Failure::Closing,
        Failure::Overloaded,
        Failure::ClientTimeout,
        Failure::Unsupported,
        Failure::BadResponse,
        Failure::Denied,
        Failure::Cancelled,
        Failure::RateLimited,
    ];

    /// The name in the header and in the metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Failure::BadRequest => "bad-request",
            Failure::NoRoute => "no-route",
            Failure::TooManyServices => "too-many-services",
            Failure::NoEndpoint => "no-endpoint",
            Failure::Connect => "connect",
            Failure::Reset => "reset",
            Failure::Timeout => "timeout",
            Failure::Closing => "closing",
            Failure::Overloaded => "overloaded",
            Failure::ClientTimeout => "client-timeout",
            Failure::Unsupported => "unsupported",
            Failure::BadResponse => "bad-answer",
            Failure::Denied => "denied",
            Failure::Cancelled => "cancelled",
            Failure::RateLimited => "rate-limited",
        }
    }

    /// Returns the kind with a name.
    pub(crate) fn named(name: &[u8]) -> Option<Failure> {
        Failure::ALL
            .into_iter()
            .find(|failure| failure.name().as_bytes() == name)
    }

    /// The outcome of a call that ends with this failure.
    pub(crate) fn outcome(self) -> CallOutcome {
        match self {
            Failure::Timeout | Failure::ClientTimeout | Failure::Cancelled => {
                CallOutcome::Unanswered
            }
            _ => CallOutcome::Failure,
        }
    }

    /// The cause in the traffic summary of an inbound port; none where the status says enough.
    pub(crate) fn served_cause(self) -> Option<Cause> {
        Some(match self {
            Failure::Denied => Cause::Denied,
            Failure::RateLimited => Cause::RateLimited,
            Failure::NoEndpoint | Failure::Connect => Cause::Unreachable,
            Failure::Reset | Failure::BadResponse => Cause::Broken,
            Failure::Timeout => Cause::Timeout,
            Failure::Closing => Cause::Closing,
            Failure::Overloaded => Cause::ServerLimit,
            Failure::ClientTimeout | Failure::Cancelled => Cause::Cancelled,
            Failure::BadRequest
            | Failure::NoRoute
            | Failure::TooManyServices
            | Failure::Unsupported => return None,
        })
    }

    /// The status of the response.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Failure::BadRequest => StatusCode::BAD_REQUEST,
            Failure::NoRoute => StatusCode::NOT_FOUND,
            Failure::TooManyServices
            | Failure::NoEndpoint
            | Failure::Closing
            | Failure::Overloaded => StatusCode::SERVICE_UNAVAILABLE,
            Failure::Connect | Failure::Reset | Failure::BadResponse => StatusCode::BAD_GATEWAY,
            Failure::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Failure::ClientTimeout => StatusCode::REQUEST_TIMEOUT,
            Failure::Unsupported => StatusCode::NOT_IMPLEMENTED,
            Failure::Denied => StatusCode::FORBIDDEN,
            Failure::RateLimited => StatusCode::TOO_MANY_REQUESTS,
            // nginx logs 499 for this case, so log tools recognize it.
            Failure::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        }
    }

    /// The status for a gRPC client: gRPC's mapping of the HTTP status, except that timeouts,
    /// cancellations and rate limits have their own codes.
    pub(crate) fn grpc_status(self) -> u16 {
        match self {
            Failure::BadRequest => grpc_code::INTERNAL,
            Failure::NoRoute | Failure::Unsupported => grpc_code::UNIMPLEMENTED,
            Failure::Timeout | Failure::ClientTimeout => grpc_code::DEADLINE_EXCEEDED,
            Failure::Denied => grpc_code::PERMISSION_DENIED,
            Failure::RateLimited => grpc_code::RESOURCE_EXHAUSTED,
            Failure::Cancelled => grpc_code::CANCELLED,
            Failure::TooManyServices
            | Failure::NoEndpoint
            | Failure::Connect
            | Failure::Reset
            | Failure::Closing
            | Failure::Overloaded
            | Failure::BadResponse => grpc_code::UNAVAILABLE,
        }
    }
}

/// The status codes of gRPC that the sidecar uses.
mod grpc_code {
    pub(super) const CANCELLED: u16 = 1;
    pub(super) const DEADLINE_EXCEEDED: u16 = 4;
    pub(super) const PERMISSION_DENIED: u16 = 7;
    pub(super) const RESOURCE_EXHAUSTED: u16 = 8;
    pub(super) const UNIMPLEMENTED: u16 = 12;
    pub(super) const INTERNAL: u16 = 13;
    pub(super) const UNAVAILABLE: u16 = 14;
}
