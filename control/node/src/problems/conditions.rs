//! The phases and causes of checks, for which Consul's responses have no field.

use std::collections::BTreeMap;

use callboard_cluster::acl::Access;
use callboard_proto::api::health::HealthCheck;
use callboard_proto::condition::{Cause, Condition, Phase};
use callboard_proto::{CheckId, CheckStatus, Index, NodeName};
use callboard_registry::Registry;
use serde::{Deserialize, Serialize};

use super::read_result::Source;
use crate::api_shared::target::Target;
use crate::catalog::visible::can_read_check;

/// The phase and the cause of a check.
#[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct CheckCondition {
    /// The node of the check.
    node: NodeName,
    /// Its id.
    #[serde(rename = "CheckID")]
    id: CheckId,
    /// The index of its last change.
    modify_index: Index,
    /// `starting`, `running` or `draining`.
    #[schemars(with = "String")]
    phase: Phase,
    /// `expired`, `process-ended`, `not-listening`, `listens-elsewhere`, `timed-out` or `other`.
    #[schemars(with = "String")]
    cause: Cause,
}

impl CheckCondition {
    /// Lists the readable checks that do not pass.
    #[must_use]
    pub fn list(registry: &Registry, access: &Access) -> Vec<CheckCondition> {
        registry
            .checks()
            .filter(|check| check.status != CheckStatus::Passing && can_read_check(access, check))
            .map(|check| CheckCondition {
                node: check.node.clone(),
                id: check.id.clone(),
                modify_index: check.modified,
                phase: check.details.condition.phase,
                cause: check.details.condition.cause,
            })
            .collect()
    }
}

/// The conditions that a node has listed, each for one version of its check.
#[derive(Debug, Default, PartialEq)]
pub struct Conditions(BTreeMap<(NodeName, CheckId, Index), Condition>);

impl Conditions {
    pub(super) fn new(listed: &[CheckCondition]) -> Conditions {
        let entries = listed.iter().map(|row| {
            let version = (row.node.clone(), row.id.clone(), row.modify_index);
            let CheckCondition { phase, cause, .. } = *row;
            (version, Condition { phase, cause })
        });
        Conditions(entries.collect())
    }

    /// Reads them through the HTTP API. Consul and earlier releases list none. Nor does a node that
    /// refuses to list its checks, which the read of those reports.
    ///
    /// # Errors
    /// If the node cannot be reached.
    pub async fn fetch<S: Source>(api: &S) -> Result<Conditions, S::Error> {
        let target = Target::new("/v1/health/conditions");
        let listed = api.look::<Vec<CheckCondition>>(target).await?;
        Ok(Conditions::new(listed.value().map_or(&[], Vec::as_slice)))
    }

    /// The condition of a check. Its texts tell it if it is not listed, or has changed since.
    #[must_use]
    pub fn of(&self, check: &HealthCheck) -> Condition {
        let version = (check.node.clone(), check.id.clone(), check.modify_index);
        let listed = self.0.get(&version).copied();
        listed.unwrap_or_else(|| check.condition())
    }
}
