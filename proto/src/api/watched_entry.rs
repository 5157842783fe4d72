//! An instance as Callboard's own clients read it: Consul's row, and why its checks fail.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::catalog::{NodeService, NodeShown};
use super::health::{HealthCheck, ServiceEntry};
use crate::condition::Condition;
use crate::json::null_as_empty;
use crate::name::CheckId;

/// An element of `GET /v1/health/service/:name` with [`SLOTS_PARAM`](super::query::SLOTS_PARAM). It
/// dereferences to Consul's row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", from = "Fields")]
#[non_exhaustive]
pub struct WatchedEntry {
    /// The row as Consul has it.
    #[serde(flatten)]
    pub entry: ServiceEntry,
    /// The conditions of its critical checks. Consul states none.
    #[serde(
        deserialize_with = "null_as_empty",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub conditions: BTreeMap<CheckId, Condition>,
}

/// Reading with `flatten` would first copy each row into a buffer.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Fields {
    node: NodeShown,
    service: NodeService,
    #[serde(deserialize_with = "null_as_empty")]
    checks: Vec<HealthCheck>,
    #[serde(default, deserialize_with = "null_as_empty")]
    conditions: BTreeMap<CheckId, Condition>,
}

impl WatchedEntry {
    /// The condition of one of its checks. If the node has not stated it, the texts tell it.
    #[must_use]
    pub fn condition_of(&self, check: &HealthCheck) -> Condition {
        let stated = self.conditions.get(&check.id).copied();
        stated.unwrap_or_else(|| check.condition())
    }
}

impl From<Fields> for WatchedEntry {
    fn from(fields: Fields) -> Self {
        let entry = ServiceEntry {
            node: fields.node,
            service: fields.service,
            checks: fields.checks,
        };
        Self {
            entry,
            conditions: fields.conditions,
        }
    }
}

impl From<ServiceEntry> for WatchedEntry {
    fn from(entry: ServiceEntry) -> Self {
        Self {
            entry,
            conditions: BTreeMap::new(),
        }
    }
}

impl Deref for WatchedEntry {
    type Target = ServiceEntry;

    fn deref(&self) -> &ServiceEntry {
        &self.entry
    }
}
