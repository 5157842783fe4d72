//! `/v1/txn`: transactions.
//!
//! Only requests and responses; the server executes the operations.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::catalog::{CatalogCheckRequest, CatalogServiceRequest, NodeService, NodeShown};
use super::health::HealthCheck;
use super::kv::{Base64, KvShown};
use crate::json::null_as_empty;

/// The maximum number of operations in a transaction.
pub const OPS_MAX: usize = 128;

/// An operation: exactly one field is set.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnOpRequest {
    /// An operation on a key.
    #[serde(rename(serialize = "KV", deserialize = "kv"))]
    pub kv: Option<TxnKvRequest>,
    /// An operation on a node.
    pub node: Option<TxnNodeRequest>,
    /// An operation on an instance.
    pub service: Option<TxnServiceRequest>,
    /// An operation on a check.
    pub check: Option<TxnCheckRequest>,
    /// An operation on a session.
    pub session: Option<TxnSessionRequest>,
}

/// An operation on a key.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnKvRequest {
    /// The verb.
    pub verb: String,
    /// The key, or a prefix.
    pub key: String,
    /// The value.
    pub value: Base64,
    /// A number for use by clients.
    pub flags: u64,
    /// The expected index, for verbs with a condition.
    pub index: u64,
    /// The session, for verbs that lock.
    pub session: String,
}

/// An operation on a node.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnNodeRequest {
    /// The verb.
    pub verb: String,
    /// The node.
    pub node: TxnNode,
}

/// A node in an operation.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnNode {
    /// Its UUID.
    #[serde(rename(serialize = "ID", deserialize = "id"))]
    pub id: String,
    /// Its name.
    pub node: String,
    /// Its address.
    pub address: String,
    /// If given, it must be the local datacenter.
    pub datacenter: String,
    #[serde(
        rename(serialize = "TaggedAddresses", deserialize = "taggedaddresses"),
        deserialize_with = "null_as_empty"
    )]
    /// Addresses by network.
    pub tagged_addresses: BTreeMap<String, String>,
    /// Arbitrary key-value metadata.
    #[serde(deserialize_with = "null_as_empty")]
    pub meta: BTreeMap<String, String>,
    #[serde(rename(serialize = "ModifyIndex", deserialize = "modifyindex"))]
    /// The expected index, for verbs with a condition.
    pub modify_index: u64,
}

/// An operation on an instance.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnServiceRequest {
    /// The verb.
    pub verb: String,
    /// The node that it runs on.
    pub node: String,
    /// The instance.
    pub service: CatalogServiceRequest,
}

/// An operation on a check.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnCheckRequest {
    /// The verb.
    pub verb: String,
    /// The check.
    pub check: CatalogCheckRequest,
}

/// An operation on a session.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnSessionRequest {
    /// The verb.
    pub verb: String,
    /// The session.
    pub session: TxnSession,
}

/// A session in an operation.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all(serialize = "PascalCase"))]
pub struct TxnSession {
    /// Its id.
    #[serde(rename(serialize = "ID", deserialize = "id"))]
    pub id: String,
}

impl TxnOpRequest {
    /// Returns whether it may change data. Unknown verbs change nothing.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.kv.as_ref().is_some_and(|op| writes_key(&op.verb))
            || self.node.as_ref().is_some_and(|op| writes_row(&op.verb))
            || self.service.as_ref().is_some_and(|op| writes_row(&op.verb))
            || self.check.as_ref().is_some_and(|op| writes_row(&op.verb))
            || self.session.is_some()
    }
}

fn writes_row(verb: &str) -> bool {
    matches!(verb, "set" | "cas" | "delete" | "delete-cas")
}

fn writes_key(verb: &str) -> bool {
    writes_row(verb) || matches!(verb, "lock" | "unlock" | "delete-tree")
}

/// The response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct TxnShown {
    /// The results of the operations in their order; `None` when one failed.
    pub results: Option<Vec<TxnResult>>,
    /// The failed operations; `None` when all succeeded.
    pub errors: Option<Vec<TxnError>>,
}

/// The response to a transaction that only reads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct TxnReadShown {
    /// The results.
    #[serde(flatten)]
    pub shown: TxnShown,
    /// Always 1: blocking is not supported.
    pub index: u64,
    /// The time since the last contact with the leader, in milliseconds.
    pub last_contact: u64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// Always empty.
    pub consistency_level: String,
    /// Always false.
    pub not_modified: bool,
    /// Always 0.
    pub backend: u64,
}

/// One row of the results.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum TxnResult {
    /// A key.
    #[serde(rename = "KV")]
    Kv(KvShown),
    /// A node.
    Node(NodeShown),
    /// An instance.
    Service(NodeService),
    /// A check.
    Check(HealthCheck),
}

/// An operation that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct TxnError {
    /// The number of the operation, from zero.
    pub op_index: usize,
    /// The reason.
    pub what: String,
}
