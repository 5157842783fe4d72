//! Reads the status of a failed call from its reported cause.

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
