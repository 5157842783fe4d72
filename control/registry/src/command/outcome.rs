//! The results of commands.

use callboard_proto::text::Text;
use callboard_proto::{CheckId, Index, InstanceId, NodeName};
use serde::{Deserialize, Serialize};

use super::acl::AclRefusal;
use super::connect::ROOTS_MAX;
use super::txn::TxnOutcome;

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was applied, or had nothing to change.
    Done,
    /// Whether the condition was met. Otherwise nothing was written.
    ConditionMet(bool),
    /// A serial number was issued.
    Serial {
        /// The number.
        number: u64,
        /// The index of its issue.
        index: Index,
    },
    /// The state has changed since the proposer read it. Nothing was written; the proposer must
    /// read it again.
    Conflict,
    /// The command contradicts the present state. Nothing was written.
    Refused(Refusal),
    /// The results of a transaction, or its failed operations; then nothing was written.
    Txn(TxnOutcome),
}

/// Why a command was refused, in the wording that clients match on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The instance does not exist on the node.
    #[error(
        "Unknown service ID {0:?}. Ensure that the service ID is passed, not the service name."
    )]
    UnknownInstance(InstanceId),
    /// The check does not exist on the node.
    #[error("Unknown check ID {0:?}. Ensure that the check ID is passed, not the check name.")]
    UnknownCheck(CheckId),
    /// A check of an agent refers to a missing instance.
    #[error("ServiceID {0:?} does not exist")]
    NoSuchInstance(InstanceId),
    /// A check of the catalog refers to a missing instance.
    #[error("Missing service registration")]
    MissingInstance,
    /// The node must exist but is missing.
    #[error("Missing node registration")]
    MissingNode,
    /// Another node has this name.
    #[error(
        "failed inserting node: Error while renaming Node ID: {id:?}: Node name {name} is \
         reserved by node {holder} with name {name} ({address})"
    )]
    NameReserved {
        /// The id of the registration.
        id: Text,
        /// The requested name.
        name: NodeName,
        /// The id of the node that has the name.
        holder: Text,
        /// Its address.
        address: Text,
    },
    /// A check that the session depends on is missing.
    #[error("Missing check '{0}' registration")]
    MissingCheck(CheckId),
    /// A check that the session depends on is critical.
    #[error("Check '{0}' is in critical state")]
    CriticalCheck(CheckId),
    /// A session with this id exists.
    #[error("session {0:?} exists already")]
    DuplicateSession(Text),
    /// A config entry contradicts another one.
    #[error("{0}")]
    ConfigEntry(String),
    /// The limit of mesh roots is reached.
    #[error(
        "the mesh already has {ROOTS_MAX} roots, the maximum; a root is removed when its \
         certificates have expired"
    )]
    TooManyRoots,
    /// The session does not exist.
    #[error(
        "{}",
        if .0.is_empty() { "missing session".to_owned() } else { format!("invalid session {:?}", .0) }
    )]
    InvalidSession(Text),
    /// A write to access control was refused.
    #[error(transparent)]
    Acl(#[from] AclRefusal),
    /// The prepared query does not exist.
    #[error("Query not found")]
    UnknownQuery,
    /// A prepared query is invalid or conflicts with another one.
    #[error("{0}")]
    Query(String),
    /// The restored state was refused.
    #[error("restoring: {0}")]
    Restore(String),
    /// Applying the command failed because of an error in this program.
    #[error("the command cannot be applied; the log of the leader has the reason")]
    Inapplicable,
    /// The leader did not propose the command, because the registry has reached its quota. Between
    /// nodes it is sent in another form, which every release reads.
    #[error("{0}")]
    Quota(String),
}
