//! Commands for operators' decisions about an instance or a node.

use std::time::Duration;

use callboard_proto::{Index, InstanceId, NodeName};
use serde::{Deserialize, Serialize};

use crate::row::CheckRow;

/// Makes or ends a decision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DecisionCommand {
    /// The node.
    pub node: NodeName,
    /// The instance; none for the node itself.
    pub instance: InstanceId,
    /// The change.
    pub verb: DecisionVerb,
}

/// A change of the decisions about one instance or node. To make a decision, the instance or node
/// must be registered.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DecisionVerb {
    /// Starts maintenance.
    Maintain {
        /// Its maintenance check, with the reason.
        check: Box<CheckRow>,
        /// How long the decisions outlast its registration.
        forget_after: Duration,
    },
    /// Ends maintenance.
    EndMaintenance,
    /// Sets the weights of an instance.
    Weigh {
        /// The weight while all checks pass.
        passing: u16,
        /// The weight while a check is in warning; `None` leaves it as it is.
        warning: Option<u16>,
        /// How long the decisions outlast its registration.
        forget_after: Duration,
    },
    /// Lets the weights of the registration count again.
    ResetWeights,
    /// Ends all decisions, unless the instance or node was registered again in the meantime.
    Expire {
        /// The index at which it was deregistered.
        gone: Index,
    },
}
