//! The result of a check as the registry stores it. Pure.

use callboard_proto::condition::Condition;
use callboard_proto::legacy_text::condition_of;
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
    /// The result of a probe or a script. It has only a text.
    pub(super) fn of_probe(status: CheckStatus, output: Text) -> Finding {
        let condition = condition_of(&output);
        Finding {
            status,
            output,
            condition,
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
