//! The operations of transactions, and their results.

use std::sync::Arc;

use callboard_proto::api::check::NewCheck;
use callboard_proto::kv::KvEntry;
use callboard_proto::text::Text;
use callboard_proto::{CheckId, Index, Instance, InstanceId, Node, NodeName};
use serde::{Deserialize, Serialize};

use super::kv::KvCondition;
use crate::row::{CheckRow, InstanceRow};

/// One operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TxnOp {
    /// On a key, or a prefix.
    Kv(Text, KvVerb),
    /// On a node.
    Node(NodeName, RowVerb<Node>),
    /// On an instance of a node.
    Instance(NodeName, InstanceId, RowVerb<Instance>),
    /// On a check of a node.
    Check(NodeName, CheckId, RowVerb<NewCheck>),
    /// Ends a session.
    SessionDelete(Text),
}

/// The operations on a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvVerb {
    /// Writes the key.
    Set {
        /// The value.
        value: Arc<[u8]>,
        /// The flags.
        flags: u64,
        /// The condition.
        condition: KvCondition,
    },
    /// Reads the key.
    Get,
    /// Reads the key; a missing key is shown as empty.
    GetOrEmpty,
    /// Reads every key with this prefix.
    GetTree,
    /// Checks the index of its last change.
    CheckIndex(Index),
    /// Checks that this session holds its lock.
    CheckSession(Text),
    /// Checks that the key does not exist.
    CheckNotExists,
    /// Removes the key; with an index only if that is the index of its last change.
    Delete(Option<Index>),
    /// Removes every key with this prefix.
    DeleteTree,
}

/// The operations on a row of the catalog.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RowVerb<T> {
    /// Reads the row.
    Get,
    /// Writes the row; with an index only if that is the index of its last change. Zero means that
    /// it must not exist.
    Set(Box<T>, Option<Index>),
    /// Removes the row; with an index only if that is the index of its last change.
    Delete(Option<Index>),
}

/// A row in the results.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TxnRow {
    /// A key; its value is empty unless it was read.
    Kv(Arc<KvEntry>),
    /// A node.
    Node(Arc<Node>),
    /// An instance.
    Instance(Arc<InstanceRow>),
    /// A check.
    Check(Arc<CheckRow>),
}

/// An operation that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnFault {
    /// Its position in the transaction, from zero.
    pub op: usize,
    /// The reason, in the wording that clients match on.
    pub what: String,
}

/// The rows of a successful transaction, or the failed operations.
pub type TxnOutcome = Result<Vec<TxnRow>, Vec<TxnFault>>;

impl TxnOp {
    /// Returns whether it only reads.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            TxnOp::Kv(_, verb) => !matches!(
                verb,
                KvVerb::Set { .. } | KvVerb::Delete(_) | KvVerb::DeleteTree
            ),
            TxnOp::Node(_, verb) => *verb == RowVerb::Get,
            TxnOp::Instance(_, _, verb) => *verb == RowVerb::Get,
            TxnOp::Check(_, _, verb) => *verb == RowVerb::Get,
            TxnOp::SessionDelete(_) => false,
        }
    }

    /// The key that it locks, if any.
    #[must_use]
    pub fn locks(&self) -> Option<&Text> {
        match self {
            TxnOp::Kv(
                key,
                KvVerb::Set {
                    condition: KvCondition::Acquire { .. },
                    ..
                },
            ) => Some(key),
            _ => None,
        }
    }

    /// Sets the index of the state in which its proposer found no lock delay.
    pub fn saw(&mut self, index: Index) {
        if let TxnOp::Kv(
            _,
            KvVerb::Set {
                condition: KvCondition::Acquire { seen, .. },
                ..
            },
        ) = self
        {
            *seen = index;
        }
    }
}
