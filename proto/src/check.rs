//! A health check as the registry stores it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::definition::CheckDefinition;
use crate::index::Index;
use crate::name::{CheckId, InstanceId, NodeName, ServiceName};
use crate::text::{Tags, Text};

/// The id of the check that shows whether the node is alive.
pub const SERF_HEALTH: &str = "serfHealth";
/// The id of the check that puts a node in maintenance.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// The prefix of the check that puts an instance in maintenance; the instance id follows.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";
/// The prefix of the check by which a release holds an instance back. It begins with
/// [`SERVICE_MAINTENANCE`], so that every client treats the instance as out of use on purpose.
pub const RELEASE_HOLD: &str = "_service_maintenance:_release:";
/// How the output of a heartbeat check begins when no heartbeat arrived in time.
pub const TTL_EXPIRED: &str = "TTL expired";
/// The reason of an instance that finishes its requests before it leaves: the beginning of its
/// check's output, or the notes of its maintenance.
pub const DRAINING: &str = "draining";
/// How the SDK begins the output of an instance that has not been usable yet.
pub const STARTING: &str = "starting: ";
/// How a sidecar begins the output of a check if its instance does not listen at the registered
/// address.
pub const LISTENS_ELSEWHERE: &str = "callers are refused";
/// The prefix of the id of the passing check by which the leader says that several callers fail at
/// an instance.
pub const CALLERS_VERDICT: &str = "_callers_verdict:";

/// The status of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CheckStatus {
    /// Healthy.
    Passing,
    /// Usable; callers apply the warning weight.
    Warning,
    /// Unhealthy; must not be called.
    Critical,
}

impl CheckStatus {
    /// The name in requests and responses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            CheckStatus::Passing => "passing",
            CheckStatus::Warning => "warning",
            CheckStatus::Critical => "critical",
        }
    }
}

impl fmt::Display for CheckStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A text that is not a check status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a check status; it must be one of 'passing', 'warning', 'critical'")]
pub struct UnknownStatus(pub String);

impl FromStr for CheckStatus {
    type Err = UnknownStatus;

    fn from_str(text: &str) -> Result<CheckStatus, UnknownStatus> {
        match text {
            "passing" => Ok(CheckStatus::Passing),
            "warning" => Ok(CheckStatus::Warning),
            "critical" => Ok(CheckStatus::Critical),
            other => Err(UnknownStatus(other.to_owned())),
        }
    }
}

/// How the check was registered, which determines what updates its status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckOwner {
    /// Registered through an agent endpoint: the control node of that node runs it, or waits for
    /// its heartbeats.
    #[default]
    Agent,
    /// Registered through the catalog: the status changes only when it is written.
    Catalog,
}

/// The fields of a check that are stored by their position, so none can be added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Check {
    /// The node it belongs to.
    pub node: NodeName,
    /// The id, unique on its node.
    pub id: CheckId,
    /// A readable name.
    pub name: Text,
    /// The status.
    pub status: CheckStatus,
    /// A readable description.
    pub notes: Text,
    /// The output of the last run.
    pub output: Text,
    /// The checked instance; none for a check of the node.
    pub instance: InstanceId,
    /// The service of that instance; none for a check of the node.
    pub service: ServiceName,
    /// The tags of that instance.
    pub service_tags: Tags,
    /// `http`, `tcp`, `ttl`, …; empty for a check that is not run.
    pub kind: Text,
    /// How the check is run; none for a check that is not run.
    pub definition: Option<Box<CheckDefinition>>,
    /// For a check of the catalog, the definition as its client wrote it: a JSON object as text,
    /// or empty. For a check of an agent, a control node stores its own marks here.
    pub shown_definition: Text,
    /// How it was registered.
    pub owner: CheckOwner,
    /// When it was first registered.
    pub created: Index,
    /// When the row last changed.
    pub modified: Index,
}

// `Eq` is sound because no limit of a valid definition is NaN. It lets two `Arc`s of the same row
// compare equal by their pointers, without a comparison of the fields.
impl Eq for Check {}

impl Check {
    /// Whether it is the check by which a release holds its instance back.
    #[must_use]
    pub fn is_hold(&self) -> bool {
        self.id.as_str().starts_with(RELEASE_HOLD)
    }

    /// Returns whether the rows are equal apart from their indexes.
    #[must_use]
    pub fn same_as(&self, other: &Check) -> bool {
        let stamped = Check {
            created: self.created,
            modified: self.modified,
            ..other.clone()
        };
        *self == stamped
    }
}

/// The combined status of several checks, as Consul's clients compute it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum AggregatedStatus {
    /// The worst of the statuses; passing when there is none.
    Status(CheckStatus),
    /// The node or the instance is in maintenance.
    Maintenance,
}

impl AggregatedStatus {
    /// Combines checks: maintenance takes precedence, then the worst status.
    pub fn of<'a>(checks: impl Iterator<Item = (&'a str, CheckStatus)>) -> AggregatedStatus {
        let mut worst = CheckStatus::Passing;
        for (id, status) in checks {
            if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE) {
                return AggregatedStatus::Maintenance;
            }
            worst = worst.max(status);
        }
        AggregatedStatus::Status(worst)
    }

    /// The name in requests and responses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            AggregatedStatus::Status(status) => status.as_str(),
            AggregatedStatus::Maintenance => "maintenance",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_overrides_critical_and_no_checks_are_passing() {
        use CheckStatus::{Critical, Passing, Warning};
        let of =
            |checks: &[(&str, CheckStatus)]| AggregatedStatus::of(checks.iter().copied()).as_str();
        assert_eq!(of(&[]), "passing");
        assert_eq!(of(&[("a", Passing), ("b", Warning)]), "warning");
        assert_eq!(of(&[("a", Critical), ("b", Warning)]), "critical");
        assert_eq!(
            of(&[("a", Critical), ("_service_maintenance:web", Critical)]),
            "maintenance"
        );
        assert_eq!(of(&[("_node_maintenance", Critical)]), "maintenance");
    }
}
