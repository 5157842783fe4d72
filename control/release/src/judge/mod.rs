//! Compares the new version with the old one, by `bad_calls`, `latency`, `stability` and
//! `instances`.
//!
//! The tests of calls are log-likelihood ratios against "the new version is within its limit". Each
//! takes the stretch of recent windows with the highest score, so that a version which turns bad
//! late is not excused by its good past.

mod bad_calls;
mod finding;
mod instances;
mod latency;
mod scope;
mod slowdown;
mod stability;

use std::time::{Duration, Instant};

pub(crate) use bad_calls::COMMON_MARGIN;
use finding::{Against, Finding};
pub(crate) use finding::{CERTAIN, Fault, Judgment, LIKELY};

use crate::evidence::{Evidence, Source, Window};
use crate::pace::CALLS_WAIT;
use crate::plan::ReleasePlan;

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
        Some(Finding { score, fault }) if score >= CERTAIN => return Judgment::Worse(fault),
        // At 100 % the old version gets no further calls that could settle a suspicion.
        weaker => weaker.filter(|_| evidence.step.percent < 100),
    };

    // Only at 100 % does this second test find anything: it compares the new version with the old
    // version's calls in earlier steps. Waiting may never settle such a suspicion, so one that
    // lasts counts as a fault, unless the release has already gone back once for one.
    let elapsed = now.saturating_duration_since(evidence.step.began);
    let is_unsettled = elapsed >= plan.step_time.to_std() + UNSETTLED;
    let doubt = match worst_finding(plan, evidence, Against::Earlier) {
        Some(Finding { score, fault }) if score >= CERTAIN => {
            return Judgment::WorseThanBefore(fault);
        }
        Some(Finding { fault, .. }) if is_unsettled && !evidence.has_retreated => {
            return Judgment::WorseThanBefore(fault);
        }
        weaker => doubt.or(weaker),
    };

    // A weak suspicion holds a step up only for a while.
    let is_patient = elapsed < plan.step_time.to_std() + CALLS_WAIT;
    let doubt = doubt.filter(|finding| is_patient || finding.score >= LIKELY);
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
    } else if let Some(Finding { fault, .. }) = doubt {
        Judgment::Suspected(format!(
            "more calls, to tell whether the new version {}",
            fault.text
        ))
    } else {
        latency::warming_up(plan, evidence).map_or(Judgment::Sound, Judgment::Doubt)
    }
}

/// The result with the highest score among the tests of bad calls and of latency.
fn worst_finding(plan: &ReleasePlan, evidence: &Evidence, against: Against) -> Option<Finding> {
    if against == Against::Earlier && evidence.step.percent < 100 {
        return None;
    }

    let mut findings = Vec::new();
    for source in [Source::Callers, Source::Servers] {
        findings.extend(bad_calls::findings(plan, evidence, source, against));
        findings.extend(latency::findings(plan, evidence, source, against));
    }

    // Among certain findings the first one wins, which is the most general.
    findings
        .into_iter()
        .min_by(|one, other| other.score.min(CERTAIN).total_cmp(&one.score.min(CERTAIN)))
}

/// The newest window with calls to the new version, if both versions fail most calls in it.
fn common_outage(evidence: &Evidence) -> Option<&Window> {
    let newest = evidence
        .all_windows()
        .filter(|window| window.new.calls.all > 0.0)
        .min_by_key(|window| std::cmp::Reverse(window.began))?;
    (newest.old.calls.is_down() && newest.new.calls.is_down()).then_some(newest)
}
