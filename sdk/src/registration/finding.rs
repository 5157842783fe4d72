//! The health of an instance, as one check or as all of them find it.

use callboard_proto::CheckStatus;
use callboard_proto::condition::{Cause, Condition};
use callboard_proto::legacy_text::condition_of;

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
    /// A result that has only a text, as that of a probe or of an application's function. The text
    /// may name a cause, but only the registration knows the phase.
    #[must_use]
    pub fn of_output(status: CheckStatus, output: String) -> Self {
        let condition = Condition::caused_by(condition_of(&output).cause);
        Self {
            status,
            output,
            condition,
        }
    }

    /// A failure with a known cause.
    #[must_use]
    pub fn critical(cause: Cause, output: String) -> Self {
        Self {
            status: CheckStatus::Critical,
            output,
            condition: Condition::caused_by(cause),
        }
    }
}
