//! The states of services, edges and instances, as `status` and the console show them.

use schemars::JsonSchema;
use serde::Serialize;

use super::instance_state::InstanceState;

/// How urgent a state is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "StateStatus")]
pub enum Status {
    /// All is well.
    Passing,
    /// Calls are kept away on purpose.
    Maintenance,
    /// Something is wrong, but callers get along.
    Warning,
    /// Callers suffer.
    Critical,
}

/// The state of a service or an edge. If several apply, the last in this list does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// None of the others applies.
    Passing,
    /// All its instances start, drain or are held back.
    NotReady,
    /// An instance is in maintenance.
    Maintenance,
    /// A check warns.
    Warning,
    /// An instance has failed, or its calls or processes have a problem.
    Degraded,
    /// Such a problem is critical.
    Failing,
    /// An instance has failed, and none is usable. For an edge, no process runs.
    Down,
}

/// The services and edges by their state.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "ServiceStates")]
pub struct Services {
    /// The number of those that pass.
    pub passing: usize,
    /// The number of those with a warning, or degraded.
    pub warning: usize,
    /// The number of those that fail, or are down.
    pub critical: usize,
    /// The number of those that are in maintenance, or not ready.
    pub maintenance: usize,
    /// Those that do not pass.
    pub unhealthy: Vec<Service>,
    /// The instances that do not pass.
    pub unhealthy_instances: Vec<Instance>,
    /// The checks that are critical on purpose: of instances that are in maintenance, start, drain
    /// or are held back.
    pub excused_checks: usize,
}

/// A service or an edge that does not pass.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "UnhealthyService")]
pub struct Service {
    /// Its name.
    pub name: String,
    /// How urgent its state is.
    pub status: Status,
    /// Its state.
    pub state: ServiceState,
    /// The number of its instances; for an edge, of its processes.
    pub instances: usize,
    /// How many of them callers may use.
    pub usable: usize,
}

/// An instance that does not pass.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "UnhealthyInstance")]
pub struct Instance {
    /// Its node.
    pub node: String,
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// How urgent its state is.
    pub status: Status,
    /// Its state.
    pub state: InstanceState,
}

impl ServiceState {
    /// Its name for a screen.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::NotReady => "not ready",
            Self::Maintenance => "maintenance",
            Self::Warning => "warning",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
            Self::Down => "down",
        }
    }

    pub(super) fn status(self) -> Status {
        match self {
            Self::Passing => Status::Passing,
            Self::NotReady | Self::Maintenance => Status::Maintenance,
            Self::Warning | Self::Degraded => Status::Warning,
            Self::Failing | Self::Down => Status::Critical,
        }
    }
}
