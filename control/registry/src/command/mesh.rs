//! Writes that keep the virtual addresses of services.

use serde::{Deserialize, Serialize};

use super::decision::DecisionCommand;
use super::registration::Registration;
use super::txn::TxnOp;

/// A write that can replace a mesh instance. It is not a boxed command, so that decoding cannot
/// recurse.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MeshWrite {
    /// Registers a node, an instance and checks.
    Register(Box<Registration>),
    /// Applies a transaction.
    Txn(Vec<TxnOp>),
    /// Makes or ends a decision of an operator.
    Decide(Box<DecisionCommand>),
}
