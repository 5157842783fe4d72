//! A release as the API, the command line and the console show it.

use std::time::Instant;

use callboard_node::text::timestamp::rfc3339;
use callboard_proto::text::Text;
use callboard_registry::{Decision, Registry};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::course::{Next, next};
use crate::evidence::{Calls, Evidence};
use crate::fleet::{Fleet, Group};
use crate::notes::notes;
use crate::plan::ReleasePlan;
use crate::release::{Release, ReleaseState};

/// The last release of a service.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseReport {
    /// The service.
    pub service: String,
    /// What was asked for.
    pub plan: ReleasePlan,
    /// The decision that is in effect.
    pub current: ReleaseDecision,
    /// Those before it that the history has, oldest first; also of earlier releases.
    pub earlier: Vec<ReleaseDecision>,
    /// Whether the release is still part of the service's rules.
    pub in_rules: bool,
    /// What it waits for.
    pub waiting: Option<String>,
    /// The old version.
    pub old: VersionFigures,
    /// The new version.
    pub new: VersionFigures,
    /// What it cannot see or steer.
    pub notes: Vec<String>,
}

/// A change of a release.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseDecision {
    /// Tells the releases of a service apart.
    pub release: u64,
    /// The new instances in words, such as `version 2`.
    pub label: String,
    /// The state afterwards.
    pub state: ReleaseState,
    /// The share of the new instances afterwards.
    pub percent: u8,
    /// Why, with the numbers.
    pub reason: String,
    /// The time in RFC 3339; null without the history.
    pub time: Option<Text>,
}

/// The instances of a version, and their calls in the present step.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VersionFigures {
    /// The registered instances.
    pub instances: usize,
    /// Those that are not critical.
    pub usable: usize,
    /// The attempts that callers have reported.
    pub calls: u64,
    /// Those that failed or got no response.
    pub failed: u64,
    /// The geometric mean of the time to a good response.
    pub latency_ms: Option<f64>,
}

impl VersionFigures {
    fn new(group: &Group, calls: Calls) -> Self {
        let Group {
            registered: instances,
            usable,
            ..
        } = *group;
        Self {
            instances,
            usable,
            calls: calls.all as u64,
            failed: calls.failed as u64,
            latency_ms: calls.latency_ms(),
        }
    }
}

impl ReleaseDecision {
    fn new(release: &Release, decision: Decision) -> Self {
        Self {
            release: release.id,
            label: release.plan.label(),
            state: decision.state,
            percent: decision.percent,
            reason: decision.reason,
            time: (decision.time_ms > 0).then(|| rfc3339((decision.time_ms / 1000).cast_signed())),
        }
    }
}

impl ReleaseReport {
    pub(crate) fn new(
        registry: &Registry,
        release: &Release,
        evidence: &Evidence,
        now: Instant,
    ) -> Self {
        let mut earlier = Vec::new();
        let rows = registry.releases_of(release.service.as_str());
        for row in rows.iter().filter(|row| row.id <= release.id) {
            let last = (row.id < release.id).then(|| row.decision());
            let decisions = row.earlier.iter().cloned().chain(last);
            earlier.extend(decisions.map(|decision| ReleaseDecision::new(row, decision)));
        }

        let fleet = Fleet::read(registry, release);
        let waiting = match next(release, &fleet, evidence, now) {
            Next::Wait(what) if release.state.is_guarded() => Some(what),
            _ => None,
        };
        Self {
            service: release.service.to_string(),
            plan: release.plan.clone(),
            earlier,
            in_rules: release.in_effect,
            waiting,
            old: VersionFigures::new(&fleet.old, evidence.step.old),
            new: VersionFigures::new(&fleet.new, evidence.step.new),
            notes: notes(registry, release, &fleet),
            current: ReleaseDecision::new(release, release.decision()),
        }
    }
}
