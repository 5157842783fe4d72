//! Describes a release for the API, the command line and the console.

use std::time::{Duration, Instant};

use callboard_common::responses::release::{
    ReleaseClock, ReleaseDecision, ReleaseReport, VersionFigures,
};
use callboard_proto::rfc3339;
use callboard_registry::{Decision, Figures, Registry, Tally};

use crate::course::{Next, figures, next};
use crate::fleet::Group;
use crate::judge::{Judgment, judge};
use crate::notes::notes;
use crate::pace::{estimate, least_time};
use crate::plan::deadline;
use crate::release::{Release, ReleaseState};
use crate::stored;
use crate::watch::ReleaseWatch;

/// Describes a release for an operator: its state, what it waits for, and the calls and
/// instances of both versions. `watched` is the evidence that the leader has collected for the
/// last release of the service.
pub(crate) fn report(
    registry: &Registry,
    release: &Release,
    watched: Option<&ReleaseWatch>,
    now: Instant,
) -> ReleaseReport {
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

    ReleaseReport {
        service: release.service.to_string(),
        plan: release.plan.clone(),
        changed_routes: release.details.changed_routes.clone(),
        current: shown_decision(release, release.decision()),
        earlier: earlier(registry, release),
        in_rules: release.in_effect,
        waiting,
        clock: (release.state == ReleaseState::Running).then(|| clock(seen, now)),
        old: version_figures(&fleet.old, old),
        new: version_figures(&fleet.new, new),
        notes,
    }
}

fn shown_decision(release: &Release, decision: Decision) -> ReleaseDecision {
    ReleaseDecision {
        release: release.id,
        label: release.plan.label(),
        state: decision.state,
        percent: decision.percent,
        reason: decision.reason,
        cause: decision.cause,
        time: (decision.time_ms > 0)
            .then(|| rfc3339::format_seconds((decision.time_ms / 1000).cast_signed()).into()),
    }
}

fn clock(watched: &ReleaseWatch, now: Instant) -> ReleaseClock {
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
    ReleaseClock {
        elapsed_seconds: elapsed.as_secs(),
        estimate_seconds: left.as_ref().map(Duration::as_secs),
        deadline_seconds: deadline(plan).saturating_sub(elapsed).as_secs(),
    }
}

fn version_figures(group: &Group, tally: Tally) -> VersionFigures {
    VersionFigures {
        instances: group.registered,
        usable: group.usable,
        calls: tally.calls,
        failed: tally.failed,
        latency_ms: tally.latency_us.map(|micros| f64::from(micros) / 1000.0),
        crashes: tally.crashes,
    }
}

fn earlier(registry: &Registry, release: &Release) -> Vec<ReleaseDecision> {
    let mut earlier = Vec::new();
    let rows = stored::releases_of(registry, release.service.as_str());
    for row in rows.iter().filter(|row| row.id <= release.id) {
        let last = (row.id < release.id).then(|| row.decision());
        let decisions = row.earlier.iter().cloned().chain(last);
        earlier.extend(decisions.map(|decision| shown_decision(row, decision)));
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
