//! The response that a probe received, and the name with which probes identify themselves.

use callboard_proto::CheckStatus;

/// The user agent of probes. Servers know this name and exclude it from their logs.
pub(crate) const USER_AGENT: &str = "Consul Health Check";

/// The response of a probe.
#[derive(Debug)]
pub(crate) struct ProbeResponse {
    pub(super) status: CheckStatus,
    pub(super) output: String,
    pub(super) received: bool,
}

impl ProbeResponse {
    pub(crate) fn new(status: CheckStatus, output: String) -> ProbeResponse {
        ProbeResponse {
            status,
            output,
            received: true,
        }
    }

    /// Marks the status as concluded from silence, so that the elapsed time is not a latency.
    pub(crate) fn silent(self) -> ProbeResponse {
        ProbeResponse {
            received: false,
            ..self
        }
    }
}
