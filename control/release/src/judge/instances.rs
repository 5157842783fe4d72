//! Whether more instances of the new version than of the old one fail all their calls.

use std::time::{Duration, Instant};

use callboard_proto::good_calls::{MARGIN, USUAL_CALLS};

use super::finding::{Fault, Judgment};
use crate::crashes::Crashes;
use crate::evidence::{BothVersions, Evidence, WINDOW};
use crate::failing::Failing;
use crate::plan::ReleasePlan;
use crate::release::Cause;
use crate::summary::is_doubtful;

/// An instance is broken when it has failed so many calls in a row, over so much time.
const BROKEN_CALLS: u64 = 5;
const BROKEN_AFTER: Duration = Duration::from_secs(30);
/// If the old version fails this share of its calls, chance explains failures in a row.
const COMMON_FAILURES: f64 = 0.05;

/// Judges the new version by its instance with the most failed calls in a row. Callers avoid such
/// an instance, so its failures hardly show in the share of bad calls.
pub(super) fn judge(plan: &ReleasePlan, evidence: &Evidence, now: Instant) -> Judgment {
    let failing = evidence.new_failing.instances();
    let Some(((node, id), worst)) = failing.max_by_key(|(_, streak)| streak.failures) else {
        return Judgment::Sound;
    };

    // If callers did not avoid the failing instances, their share of a version's instances would be
    // its share of failed calls. So it is compared with the plan's limit for errors.
    let old_failing_share = share(&evidence.old_failing, &evidence.old_crashes);
    let new_failing_share = share(&evidence.new_failing, &evidence.new_crashes);
    let meanwhile = evidence
        .all_windows()
        .filter(|window| window.began + WINDOW >= worst.began);
    let old = BothVersions::of(meanwhile).old;
    // The version is not at fault if the old one has its share of such instances too, or fails so
    // many calls that chance explains the series.
    if new_failing_share <= MARGIN * old_failing_share + plan.max_errors / 100.0
        || old.failed > COMMON_FAILURES * old.all
    {
        return Judgment::Sound;
    }

    let failed = format!("has failed its last {} calls", worst.failures);
    let cause = match &worst.cause {
        Some(last) if last.route.is_empty() => format!(", with {}", last.cause),
        Some(last) => format!(", with {} on {}", last.cause, last.route),
        None => String::new(),
    };
    let doubtful = worst.cause.iter().filter(|last| is_doubtful(last));
    let fault = Fault {
        cause: Cause::Errors,
        text: format!("fails more often ({id} on {node} {failed}){cause}"),
        changed: doubtful.map(|last| last.route.clone()).collect(),
    };

    // Below 100 %, a broken instance fails the release only if the old version has had enough calls
    // meanwhile to show that it works.
    let is_broken = worst.failures >= BROKEN_CALLS && now >= worst.began + BROKEN_AFTER;
    if is_broken && evidence.step.percent == 100 {
        Judgment::WorseThanBefore(fault)
    } else if is_broken && old.all >= USUAL_CALLS {
        Judgment::Worse(fault)
    } else {
        Judgment::Doubt(format!("a good call to {id} on {node}, which {failed}"))
    }
}

/// The share of a version's instances that are failing.
fn share(failing: &Failing, instances: &Crashes) -> f64 {
    failing.instances().count() as f64 / instances.started().max(1) as f64
}
