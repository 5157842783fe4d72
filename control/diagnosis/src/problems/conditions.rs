//! The phases and causes of checks, for which Consul's responses have no field.

use std::collections::BTreeMap;

use callboard_common::target::Target;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::condition::{Cause, Condition, Phase};
use callboard_proto::{Check, CheckId, Index, InstanceId, NodeName, ServiceName};
use serde::{Deserialize, Serialize};

use super::read_result::{ReadResult, Source};

/// The phase and the cause of a check.
#[derive(Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct CheckCondition {
    /// The node of the check.
    pub(super) node: NodeName,
    /// Its id.
    #[serde(rename = "CheckID")]
    id: CheckId,
    /// The checked instance; empty for a check of the node.
    #[serde(rename = "ServiceID")]
    pub(super) instance: InstanceId,
    /// Its service.
    #[serde(rename = "ServiceName")]
    pub(super) service: ServiceName,
    /// The index of its last change.
    modify_index: Index,
    /// `starting`, `running` or `draining`.
    #[schemars(with = "String")]
    phase: Phase,
    /// `expired`, `process-ended`, `not-listening`, `listens-elsewhere`, `timed-out`, `open-port`
    /// or `other`.
    #[schemars(with = "String")]
    cause: Cause,
}

impl CheckCondition {
    /// Describes the present version of a check.
    #[must_use]
    pub fn new(check: &Check, Condition { phase, cause }: Condition) -> CheckCondition {
        CheckCondition {
            node: check.node.clone(),
            id: check.id.clone(),
            instance: check.instance.clone(),
            service: check.service.clone(),
            modify_index: check.modified,
            phase,
            cause,
        }
    }
}

/// The conditions that a node has listed, each for one version of its check.
#[derive(Debug, Default, PartialEq)]
pub struct Conditions(BTreeMap<(NodeName, CheckId, Index), CheckCondition>);

impl Conditions {
    /// Takes the list of `/v1/health/conditions`.
    #[must_use]
    pub fn new(listed: Vec<CheckCondition>) -> Conditions {
        let entries = listed.into_iter().map(|row| {
            let version = (row.node.clone(), row.id.clone(), row.modify_index);
            (version, row)
        });
        Conditions(entries.collect())
    }

    /// Reads them through the HTTP API. Consul lists none. Nor does a node that
    /// refuses to list its checks, which the read of those reports.
    ///
    /// # Errors
    /// If the node cannot be reached.
    pub async fn fetch<S: Source>(api: &S) -> Result<Conditions, S::Error> {
        let target = Target::new("/v1/health/conditions");
        Ok(match api.look(target).await? {
            ReadResult::Seen { value, .. } => Conditions::new(value),
            ReadResult::Denied(_) | ReadResult::Failed(_) => Conditions::default(),
        })
    }

    /// The condition of a check. Its texts tell it if it is not listed, or has changed since.
    #[must_use]
    pub fn of(&self, check: &HealthCheck) -> Condition {
        let version = (check.node.clone(), check.id.clone(), check.modify_index);
        match self.0.get(&version) {
            Some(&CheckCondition { phase, cause, .. }) => Condition { phase, cause },
            None => check.condition(),
        }
    }

    pub(super) fn caused_by(&self, cause: Cause) -> impl Iterator<Item = &CheckCondition> {
        self.0.values().filter(move |row| row.cause == cause)
    }
}
