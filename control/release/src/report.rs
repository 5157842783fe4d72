//! A release as the API, the command line and the console show it.

use std::time::{Duration, Instant};

use callboard_node::text::timestamp::rfc3339;
use callboard_proto::text::Text;
use callboard_registry::{Decision, Figures, Registry, Tally};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::course::{Next, figures, next};
use crate::fleet::Group;
use crate::judge::{Judgment, judge};
use crate::notes::notes;
use crate::pace::{estimate, least_time};
use crate::plan::{ReleasePlan, deadline};
use crate::release::{Cause, Release, ReleaseState};
use crate::upgrade;
use crate::watch::ReleaseWatch;

/// A release of a service.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseReport {
    /// The service.
    pub service: String,
    /// What was asked for.
    pub plan: ReleasePlan,
    /// The routes that are meant to change.
    #[serde(default)]
    pub changed_routes: Vec<String>,
    /// The decision that is in effect.
    pub current: ReleaseDecision,
    /// Those before it, oldest first; also of earlier releases.
    pub earlier: Vec<ReleaseDecision>,
    /// Whether the release still steers calls.
    pub in_rules: bool,
    /// What it waits for.
    pub waiting: Option<String>,
    /// Its times; null unless it is running.
    #[serde(default)]
    pub clock: Option<ReleaseClock>,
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
    /// The id of the release, which tells the releases of a service apart.
    pub release: u64,
    /// The new instances in words, such as `version 2`.
    pub label: String,
    /// The state afterwards.
    pub state: ReleaseState,
    /// The share of the new instances afterwards.
    pub percent: u8,
    /// Why, with the numbers.
    pub reason: String,
    /// What made the release fail; null in other decisions.
    #[serde(default)]
    pub cause: Option<Cause>,
    /// The time in RFC 3339; null if it is not known.
    pub time: Option<Text>,
}

/// The times of a running release.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ReleaseClock {
    /// The seconds since it was started or resumed.
    pub elapsed_seconds: u64,
    /// The seconds until its promotion, if the calls go on as they are; null while no call of this
    /// step is reported, or something speaks against the new version.
    pub estimate_seconds: Option<u64>,
    /// The seconds until its deadline.
    pub deadline_seconds: u64,
}

/// The instances of a version, and their calls in the present step or else in the last one. At
/// 100 %, the calls of the old version are those of all steps.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VersionFigures {
    /// The registered instances.
    pub instances: usize,
    /// Those that are not critical, apart from being held back.
    pub usable: usize,
    /// The attempts that callers and instances have reported.
    pub calls: u64,
    /// Those that failed or got no response.
    pub failed: u64,
    /// The geometric mean of the time to a good response.
    pub latency_ms: Option<f64>,
    /// How often an instance has crashed or failed a check during the release.
    #[serde(default)]
    pub crashes: u32,
}

impl ReleaseReport {
    /// Describes a release for an operator: its state, what it waits for, and the calls and
    /// instances of both versions. `watched` is the evidence that the leader has collected for the
    /// last release of the service.
    pub(crate) fn new(
        registry: &Registry,
        release: &Release,
        watched: Option<&ReleaseWatch>,
        now: Instant,
    ) -> Self {
        // The instances always come from the present registry. Evidence exists only for the release
        // that the leader watches; any other release gets the empty evidence of `present`.
        let present = ReleaseWatch::new(registry, release, now);
        let seen = watched
            .filter(|it| it.release.id == release.id)
            .unwrap_or(&present);
        let fleet = &present.fleet;

        let next = release
            .state
            .is_guarded()
            .then(|| next(release, fleet, &seen.evidence, &seen.neighbors, now));
        let waiting = match next {
            Some(Next::Wait(what)) => Some(what),
            Some(Next::Become(_)) | None => None,
        };
        let Figures { old, new } = shown_figures(release, seen);
        let mut notes = notes(registry, release, fleet);
        notes.extend(notes_on_callers(release, seen));

        Self {
            service: release.service.to_string(),
            plan: release.plan.clone(),
            changed_routes: release.details.changed_routes.clone(),
            current: ReleaseDecision::new(release, release.decision()),
            earlier: earlier(registry, release),
            in_rules: release.in_effect,
            waiting,
            clock: (release.state == ReleaseState::Running).then(|| ReleaseClock::new(seen, now)),
            old: VersionFigures::new(&fleet.old, old),
            new: VersionFigures::new(&fleet.new, new),
            notes,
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
            cause: decision.cause,
            time: (decision.time_ms > 0).then(|| rfc3339((decision.time_ms / 1000).cast_signed())),
        }
    }
}

impl ReleaseClock {
    fn new(watched: &ReleaseWatch, now: Instant) -> Self {
        let plan = &watched.release.plan;
        let elapsed = now.saturating_duration_since(watched.evidence.started);
        let is_sound = judge(plan, &watched.evidence, now) == Judgment::Sound
            && watched.neighbors.concern.is_none();
        let step = &watched.evidence.step;
        // Without an old version, the last step needs no calls.
        let left = if watched.fleet.old.usable == 0 && step.percent == 100 {
            let at_step = now.saturating_duration_since(step.began);
            Some(least_time(plan, 100).saturating_sub(at_step))
        } else {
            estimate(plan, &watched.evidence, now)
        };
        let for_neighbors = watched.neighbors.time_left(100, now);
        let left = left
            .filter(|_| is_sound)
            .map(|left| left.max(for_neighbors));
        Self {
            elapsed_seconds: elapsed.as_secs(),
            estimate_seconds: left.as_ref().map(Duration::as_secs),
            deadline_seconds: deadline(plan).saturating_sub(elapsed).as_secs(),
        }
    }
}

impl VersionFigures {
    fn new(group: &Group, tally: Tally) -> Self {
        Self {
            instances: group.registered,
            usable: group.usable,
            calls: tally.calls,
            failed: tally.failed,
            latency_ms: tally.latency_us.map(|micros| f64::from(micros) / 1000.0),
            crashes: tally.crashes,
        }
    }
}

fn earlier(registry: &Registry, release: &Release) -> Vec<ReleaseDecision> {
    let mut earlier = Vec::new();
    let rows = upgrade::releases_of(registry, release.service.as_str());
    for row in rows.iter().filter(|row| row.id <= release.id) {
        let last = (row.id < release.id).then(|| row.decision());
        let decisions = row.earlier.iter().cloned().chain(last);
        earlier.extend(decisions.map(|decision| ReleaseDecision::new(row, decision)));
    }
    earlier
}

/// The figures of a guarded release are live. Any other keeps those by which it was last judged.
fn shown_figures(release: &Release, watched: &ReleaseWatch) -> Figures {
    if release.state.is_guarded() {
        return figures(&watched.evidence);
    }
    let mut stored = release.earlier.iter().rev().filter_map(|it| it.figures);
    release
        .figures
        .or_else(|| stored.next())
        .unwrap_or_default()
}

fn notes_on_callers(release: &Release, watched: &ReleaseWatch) -> Vec<String> {
    let mut notes = Vec::new();
    if !release.in_effect {
        return notes;
    }

    let earlier: Vec<_> = watched.earlier_callers.iter().cloned().collect();
    if !earlier.is_empty() {
        notes.push(format!(
            "These callers have an earlier SDK or sidecar, which respects holding back and aborts, \
             but not the percentages: {}.",
            earlier.join(", ")
        ));
    }
    let refused = &watched.evidence.refused_reporters;
    if !refused.is_empty() && release.state.is_guarded() {
        notes.push(format!(
            "The reports of these services are refused, because their tokens lack service:write on \
             their own names: {}.",
            refused.join(", ")
        ));
    }
    notes
}
