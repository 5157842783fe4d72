//! The result of a check as the registry stores it. Pure.

use callboard_proto::condition::{Cause, Condition};
use callboard_proto::text::Text;
use callboard_proto::{CheckId, CheckStatus, NodeName};
use callboard_registry::Command;

/// The status of a check with its reasons.
#[derive(Debug)]
pub struct Finding {
    pub(super) status: CheckStatus,
    pub(super) output: Text,
    pub(super) condition: Condition,
}

impl Finding {
    /// The result of a probe, a script or an alias.
    pub(super) fn of_probe(status: CheckStatus, output: Text, cause: Cause) -> Finding {
        Finding {
            status,
            output,
            condition: Condition::caused_by(cause),
        }
    }

    /// The command that stores it in a check.
    #[must_use]
    pub fn update(self, (node, id): (NodeName, CheckId)) -> Command {
        Command::UpdateCheck {
            node,
            id,
            status: self.status,
            output: self.output,
            condition: Some(self.condition),
        }
    }
}
