//! The health of an instance, as one check or as all of them find it.

use callboard_proto::CheckStatus;
use callboard_proto::condition::{Cause, Condition};

/// A status with its reasons.
#[derive(Debug, Clone)]
pub struct Finding {
    /// The status.
    pub status: CheckStatus,
    /// The reasons, for people.
    pub output: String,
    /// The reasons, for programs.
    pub condition: Condition,
}

impl Finding {
    /// A result that has only a text, as that of an application's function. Its words may be about
    /// anything, so they name no cause.
    #[must_use]
    pub fn of_output(status: CheckStatus, output: String) -> Self {
        Self::of_probe(status, output, Cause::Other)
    }

    /// The result of a probe. Only the registration knows the phase.
    #[must_use]
    pub fn of_probe(status: CheckStatus, output: String, cause: Cause) -> Self {
        Self {
            status,
            output,
            condition: Condition::caused_by(cause),
        }
    }

    /// A failure with a known cause.
    #[must_use]
    pub fn critical(cause: Cause, output: String) -> Self {
        Self::of_probe(CheckStatus::Critical, output, cause)
    }
}
