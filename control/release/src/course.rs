//! The transitions of a release: those that an operator asks for, and those that follow from the
//! evidence.

use std::time::{Duration, Instant};

use callboard_registry::Registry;

use crate::begin::begin;
use crate::error::Error;
use crate::evidence::Evidence;
use crate::fleet::Fleet;
use crate::judge::{Judgment, judge};
use crate::plan::ReleasePlan;
use crate::release::Release;
use crate::release::ReleaseState::{Aborted, Held, Paused, Prepared, Promoted, Running, Stopped};
use crate::rules::Rules;

/// How long a promoted release stays in the rules at least, so that those who wait for it see its
/// end.
const LINGER: Duration = Duration::from_secs(5);

/// A request of an operator.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Keeps calls away from the new instances.
    Prepare(ReleasePlan),
    /// Begins the steps.
    Start(ReleasePlan),
    /// Stays at the present step.
    Pause,
    /// Continues a release that is paused or held.
    Resume,
    /// Gives all calls to the new instances.
    Promote,
    /// Gives all calls to the old instances.
    Abort,
    /// Removes the release from the rules.
    Clear,
}

/// The rules after a request.
pub(crate) fn act(registry: &Registry, service: &str, action: Action) -> Result<Rules, Error> {
    let rules = Rules::read(registry, service);
    let state = match action {
        Action::Prepare(_) => Prepared,
        Action::Start(_) | Action::Resume => Running,
        Action::Pause => Paused,
        Action::Promote => Promoted,
        Action::Abort => Aborted,
        Action::Clear => return Ok(rules.cleared(registry)),
    };
    let present = rules.release();
    let conflict = |text: String| Err(Error::Conflict(text));
    if let Some(kind) = present
        .as_ref()
        .filter(|it| it.state != Stopped)
        .and_then(|it| rules.changed_entry(it))
        && !matches!(state, Promoted | Aborted)
    {
        return conflict(format!(
            "another writer has changed the {kind} of {service}"
        ));
    }
    if let Action::Prepare(plan) | Action::Start(plan) = action {
        return Ok(rules.with(&begin(registry, &rules, plan, state)?));
    }
    let release = present.ok_or_else(|| Error::NotFound(service.to_owned()))?;
    let fleet = Fleet::read(registry, &rules, &release);
    match (release.state, state) {
        (before, after) if before == after => Ok(rules),
        _ if rules.has_foreign_split() => conflict(format!(
            "{service} has a service-splitter of its own; delete that first"
        )),
        (_, Aborted) if fleet.old.usable == 0 => conflict(format!(
            "{service} has no usable old instance to go back to"
        )),
        (_, Promoted) if fleet.new.usable == 0 => {
            conflict(format!("{service} has no usable new instance to promote"))
        }
        (_, Aborted | Promoted) | (Running, Paused) | (Paused | Held, Running) => {
            Ok(rules
                .with(&release.becoming(state, format!("by request, at {} %", release.percent))))
        }
        (before, _) => conflict(format!("the release of {service} is {before}")),
    }
}

/// What a guarded release does now.
pub(crate) enum Next {
    Become(Box<Release>),
    /// It waits for this.
    Wait(String),
}

pub(crate) fn next(release: &Release, fleet: &Fleet, evidence: &Evidence, now: Instant) -> Next {
    let change = |state, reason| Next::Become(release.becoming(state, reason).into());
    let step = |reason| match release.plan.step_after(release.percent) {
        100.. => change(Promoted, reason),
        percent => Next::Become(
            Release {
                percent,
                reason,
                ..release.clone()
            }
            .into(),
        ),
    };
    match judge(&release.plan, release.percent, evidence, now) {
        Judgment::Fail(reason) if release.plan.hold => change(Held, reason),
        Judgment::Fail(reason) if fleet.old.usable == 0 => {
            change(Held, reason + ", but no old instance is usable")
        }
        Judgment::Fail(reason) => change(Aborted, reason),
        _ if release.state == Paused => Next::Wait("a request to resume".to_owned()),
        _ if fleet.new.usable == 0 => {
            Next::Wait(format!("a usable instance with {}", release.plan.label()))
        }
        _ if release.percent == 0 => step(format!(
            "usable instances: {} new, {} old",
            fleet.new.usable, fleet.old.usable
        )),
        _ if fleet.old.usable == 0 => {
            Next::Wait("a usable old instance to compare with, or a request to promote".to_owned())
        }
        Judgment::Wait(reason) => Next::Wait(reason),
        Judgment::Pass(reason) => step(reason),
    }
}

/// The rules that the leader writes without a request; none if they stay.
pub(crate) fn advance(
    registry: &Registry,
    rules: &Rules,
    release: &Release,
    fleet: &Fleet,
    evidence: &Evidence,
    now: Instant,
) -> Option<Rules> {
    if release.state == Stopped {
        return None;
    }
    if let Some(kind) = rules.changed_entry(release) {
        let reason = format!(
            "another writer changed the {kind}; the rules stay as they are, and are not guarded"
        );
        let mut rules = rules.clone();
        release
            .becoming(Stopped, reason)
            .write(&mut rules.resolver.meta);
        return Some(rules);
    }
    match release.state {
        Running | Paused => match next(release, fleet, evidence, now) {
            Next::Become(release) => Some(rules.with(&release)),
            Next::Wait(_) => None,
        },
        // Callers read each kind of entry apart, so the split goes before the subsets that it
        // names.
        Promoted if fleet.others == 0 && now >= evidence.step_began + LINGER => {
            Some(if rules.splitter.splits.is_empty() {
                rules.cleared(registry)
            } else {
                rules.without_split()
            })
        }
        _ => None,
    }
}
