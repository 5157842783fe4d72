//! The row with operators' decisions about one instance or node.

use std::sync::Arc;
use std::time::Duration;

use callboard_proto::instance::Weights;
use callboard_proto::{Index, Instance, InstanceId, NodeName, ServiceName};
use serde::{Deserialize, Serialize};

use crate::row::{CheckRow, DetailList, HasRows, InstanceRow};

/// The decisions about one instance or node; there is at least one. The fields and their order are
/// part of the formats of checkpoints and of the port between nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionRow {
    /// The node.
    pub node: NodeName,
    /// The instance; none for the node itself.
    pub instance: InstanceId,
    /// The service that the operator was permitted to change. An instance of another service with
    /// the same id is not affected.
    pub service: ServiceName,
    /// The maintenance check, if the subject is in maintenance.
    pub maintenance: Option<Arc<CheckRow>>,
    /// The weight while all checks pass, if it is set.
    pub passing: Option<u16>,
    /// The weight while a check is in warning, if it is set.
    pub warning: Option<u16>,
    /// How long the decisions outlast the registration.
    pub forget_after: Duration,
    /// The index at which the subject was deregistered; `None` while it is registered.
    pub gone: Option<Index>,
    /// The instance as its owner registered it, while the catalog shows it with the weights of
    /// this row.
    pub registered: Option<Arc<InstanceRow>>,
}

impl DecisionRow {
    pub(crate) fn key(&self) -> (NodeName, InstanceId) {
        (self.node.folded(), self.instance.clone())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.maintenance.is_none() && self.passing.is_none()
    }

    pub(crate) fn is_about(&self, instance: &Instance) -> bool {
        self.service.folded() == instance.service.folded()
    }

    /// The weights that callers use for an instance that was registered with `own`.
    pub(crate) fn weights(&self, own: Weights) -> Weights {
        Weights {
            passing: self.passing.unwrap_or(own.passing),
            warning: self.warning.unwrap_or(own.warning),
        }
    }
}

impl HasRows for DecisionRow {
    fn list_details(&self, list: &mut DetailList) {
        self.maintenance.list_details(list);
        self.registered.list_details(list);
    }

    fn take_details(&mut self, list: &mut DetailList) {
        self.maintenance.take_details(list);
        self.registered.take_details(list);
    }
}
