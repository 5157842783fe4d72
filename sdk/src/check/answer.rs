//! The response that a probe received, and the name with which probes identify themselves.

use callboard_proto::CheckStatus;

/// The user agent of probes. Servers know this name and exclude it from their logs.
pub(crate) const USER_AGENT: &str = "Consul Health Check";

/// The response of a probe.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(super) status: CheckStatus,
    pub(super) output: String,
    pub(super) received: bool,
}

impl Answer {
    pub(crate) fn new(status: CheckStatus, output: String) -> Answer {
        Answer {
            status,
            output,
            received: true,
        }
    }

    /// Marks the status as concluded from silence, so that the elapsed time is not a latency.
    pub(crate) fn silent(self) -> Answer {
        Answer {
            received: false,
            ..self
        }
    }
}
