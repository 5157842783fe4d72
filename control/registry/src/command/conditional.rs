//! Writes that take effect only if their subject is as the client has seen it.

use callboard_proto::text::Text;
use callboard_proto::{CheckId, Index, InstanceId, NodeName};
use serde::{Deserialize, Serialize};

use super::acl::AclCommand;
use super::decision::DecisionCommand;

/// A write with its premise. If that does not hold, the outcome is a conflict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Conditional {
    /// What must hold before the write.
    pub premise: Premise,
    /// The write.
    pub write: ConditionalWrite,
}

/// A statement about the present state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Premise {
    /// The policy with this id has this index; zero means that it does not exist.
    Policy(Text, Index),
    /// The same for a role.
    Role(Text, Index),
    /// The same for a token, by its accessor.
    Token(Text, Index),
    /// No key with this prefix was written or deleted after the index.
    Tree(Text, Index),
    /// No key that this session has locked was written after the index.
    Locks(Text, Index),
    /// The node, its maintenance, its instances and its sessions were not written after the index,
    /// and it has got no check since. The results of checks do not count.
    Node(NodeName, Index),
    /// The instance and its maintenance were not written after the index. Without an instance, this
    /// is about the maintenance of the node.
    Instance(NodeName, InstanceId, Index),
}

/// The commands that can have a premise. This is no `Command`, so that a log entry cannot nest
/// without a bound.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ConditionalWrite {
    /// `Command::Acl`.
    Acl(AclCommand),
    /// `Command::KvDeletePrefix`.
    KvDeletePrefix(Text),
    /// `Command::SessionDestroy`.
    SessionDestroy(Text),
    /// `Command::DeregisterNode`.
    DeregisterNode(NodeName),
    /// `Command::DeregisterInstance`, as the catalog does it.
    DeregisterInstance(NodeName, InstanceId),
    /// `Command::DeregisterCheck`, as the catalog does it.
    DeregisterCheck(NodeName, CheckId),
    /// `Command::Decide`.
    Decide(DecisionCommand),
    /// Nothing but the note of the command.
    Note,
}
