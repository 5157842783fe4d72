//! Compares the new version with the old one, by `calls`, `stability` and `instances`.
//!
//! Each test of calls asks the question of the diagnosis: is there an episode in which fewer calls
//! are good than the reference allows? A `gauge` says which calls are bad, and the reference is the
//! old version. `warm_up` excuses slow first calls, and `words` tells a fault.

mod calls;
mod finding;
mod gauge;
mod instances;
mod stability;
mod warm_up;
mod words;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use finding::{Against, Finding, Strength};
pub(crate) use finding::{Fault, Judgment};

use crate::evidence::{Evidence, Source, Window};
use crate::pace::CALLS_WAIT;
use crate::plan::ReleasePlan;
use crate::release::Cause;

/// At 100 % the old version gets no further calls, so waiting may never settle a suspicion. This
/// long after the time of the step, it is reason enough to compare again.
const UNSETTLED: Duration = Duration::from_secs(60);

/// Judges the new version of a release against the old one, by crashes, bad calls, latency and
/// failing instances. A certain fault fails the release, whereas a doubt makes its step wait.
pub(crate) fn judge(plan: &ReleasePlan, evidence: &Evidence, now: Instant) -> Judgment {
    let stability = stability::judge(evidence, now);
    if matches!(stability, Judgment::Worse(_)) {
        return stability;
    }

    let doubt = match worst_finding(plan, evidence, Against::SameTime) {
        Some(Finding {
            strength: Strength::Certain,
            fault,
        }) => return Judgment::Worse(fault),
        // At 100 % the old version gets no further calls that could settle a suspicion.
        weaker => weaker.filter(|_| evidence.step.percent < 100),
    };

    // Only at 100 % does this second test find anything: it compares the new version with the old
    // version's calls in the step before. Waiting may never settle such a suspicion, so one that
    // lasts counts as a fault, unless the release has already gone back once for one.
    let elapsed = now.saturating_duration_since(evidence.step.began);
    let is_unsettled = elapsed >= plan.step_time.to_std() + UNSETTLED;
    let doubt = match worst_finding(plan, evidence, Against::Earlier) {
        Some(Finding {
            strength: Strength::Certain,
            fault,
        }) => {
            return Judgment::WorseThanBefore(fault);
        }
        Some(Finding { fault, .. }) if is_unsettled && !evidence.has_retreated => {
            return Judgment::WorseThanBefore(fault);
        }
        weaker => doubt.or(weaker),
    };

    // A weak suspicion holds a step up only for a while.
    let is_patient = elapsed < plan.step_time.to_std() + CALLS_WAIT;
    let doubt = doubt.filter(|finding| is_patient || finding.strength > Strength::Weak);
    let instances = instances::judge(plan, evidence, now);

    // The order decides which of several reasons is shown.
    if stability != Judgment::Sound {
        stability
    } else if let Some(outage) = common_outage(evidence) {
        Judgment::Doubt(format!(
            "the end of a failure of both versions (new: {}; old: {})",
            outage.new.calls, outage.old.calls
        ))
    } else if instances != Judgment::Sound {
        instances
    } else {
        match doubt {
            None => Judgment::Sound,
            Some(Finding {
                strength: Strength::Cold,
                fault,
            }) => Judgment::Doubt(format!("the new version to warm up: it {}", fault.text)),
            Some(Finding { fault, .. }) => Judgment::Suspected(format!(
                "more calls, to tell whether the new version {}",
                fault.text
            )),
        }
    }
}

/// The strongest result among the tests of calls.
fn worst_finding(plan: &ReleasePlan, evidence: &Evidence, against: Against) -> Option<Finding> {
    if against == Against::Earlier && evidence.step.percent < 100 {
        return None;
    }

    let sources = [Source::Callers, Source::Servers].into_iter();
    let findings: Vec<_> = sources
        .flat_map(|source| calls::findings(plan, evidence, source, against))
        .collect();

    // One slow route can make the whole version slow.
    let slow = findings
        .iter()
        .filter(|it| it.fault.cause == Cause::Latency);
    let slow_routes: BTreeSet<_> = slow.flat_map(|it| it.fault.changed.clone()).collect();

    // Among equals the first one wins, which is the most general.
    let mut worst = findings.into_iter().min_by_key(|it| Reverse(it.strength))?;
    if worst.fault.cause == Cause::Latency && slow_routes.len() == 1 {
        worst.fault.changed = slow_routes.into_iter().collect();
    }
    Some(worst)
}

/// The newest window with calls to the new version, if both versions fail most calls in it.
fn common_outage(evidence: &Evidence) -> Option<&Window> {
    let newest = evidence
        .all_windows()
        .filter(|window| window.new.calls.all > 0.0)
        .min_by_key(|window| Reverse(window.began))?;
    (newest.old.calls.is_down() && newest.new.calls.is_down()).then_some(newest)
}
