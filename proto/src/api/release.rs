//! `/v1/release/…`: the plan and the states of a guarded release. An extension of Callboard.
//!
//! The registry stores these types, so their fields and variants, in their order, are also part of
//! the formats of the log and of checkpoints.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::duration::GoDuration;
use crate::json::null_as_empty;

/// Which instances are new, and how they get their calls.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleasePlan {
    /// The new instances have this `version` in their metadata.
    pub version: String,
    /// The new instances have this tag.
    pub tag: String,
    /// The new instances match this filter.
    pub filter: String,
    /// The rising percentages of the calls for the new instances. After the last one, or at 100,
    /// they are promoted.
    #[serde(deserialize_with = "null_as_empty")]
    pub steps: Vec<u8>,
    /// The minimum time of a step.
    pub step_time: GoDuration,
    /// A step needs as many good calls to the new instances as its percentage of this number, and
    /// at least ten.
    pub step_calls: u32,
    /// The percentage of their calls that the new instances may fail, beyond what the old ones
    /// explain.
    pub max_errors: f64,
    /// How many times slower the new instances may be.
    pub max_slowdown: f64,
    /// Whether a version that is worse keeps its share, instead of being aborted.
    pub hold: bool,
    /// How long the new instances may be slower, while their caches fill.
    pub warm_up: GoDuration,
    /// The time after its start at which an undecided release fails. 0 stands for 30 minutes more
    /// than the steps take.
    pub deadline: GoDuration,
}

impl Default for ReleasePlan {
    fn default() -> Self {
        Self {
            version: String::new(),
            tag: String::new(),
            filter: String::new(),
            steps: vec![1, 5, 25, 50, 100],
            step_time: Duration::from_secs(60).into(),
            step_calls: 1000,
            max_errors: 1.0,
            max_slowdown: 2.0,
            hold: false,
            warm_up: Duration::from_secs(120).into(),
            deadline: GoDuration::default(),
        }
    }
}

// `Eq` is sound because JSON has no NaN.
impl Eq for ReleasePlan {}

impl ReleasePlan {
    /// The filter of the new instances.
    #[must_use]
    pub fn selector(&self) -> String {
        match (self.version.as_str(), self.tag.as_str()) {
            ("", "") => self.filter.clone(),
            ("", tag) => format!("{} in Service.Tags", Value::from(tag)),
            (version, _) => format!("Service.Meta.version == {}", Value::from(version)),
        }
    }

    /// The new instances in words.
    #[must_use]
    pub fn label(&self) -> String {
        match (self.version.as_str(), self.tag.as_str()) {
            ("", "") => self.filter.clone(),
            ("", tag) => format!("tag {tag}"),
            (version, _) => format!("version {version}"),
        }
    }

    /// The percentage of the next step.
    #[must_use]
    pub fn step_after(&self, percent: u8) -> u8 {
        self.steps
            .iter()
            .copied()
            .find(|step| *step > percent)
            .unwrap_or(100)
    }
}

/// How far a release has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ReleaseState {
    /// The new instances get no calls until it starts.
    #[default]
    Prepared,
    /// It advances step by step.
    Running,
    /// It stays at its step, and is still guarded.
    Paused,
    /// The new version is worse, but keeps its share until an operator decides.
    Held,
    /// The new version gets all calls.
    Promoted,
    /// The new version gets no calls.
    Aborted,
}

impl ReleaseState {
    /// Whether the leader compares the versions.
    #[must_use]
    pub fn is_guarded(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

impl fmt::Display for ReleaseState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Why a release was aborted or held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    /// The new version fails more calls.
    Errors,
    /// It fails more calls of one route.
    Route,
    /// It is slower.
    Latency,
    /// Its instances crash or fail their checks.
    Crashes,
    /// There was no decision in time.
    Deadline,
    /// An operator asked for it.
    Request,
}
