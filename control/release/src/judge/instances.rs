//! Whether callers eject more instances of the new version than of the old one.

use std::time::{Duration, Instant};

use super::bad_calls::COMMON_MARGIN;
use super::finding::{Fault, Judgment};
use crate::crashes::Crashes;
use crate::ejections::Ejections;
use crate::evidence::{BASELINE_CALLS, Both, Evidence, WINDOW};
use crate::plan::ReleasePlan;
use crate::release::Cause;

/// An instance is broken when it has been ejected for so long, and has failed so many trials.
const BROKEN_AFTER: Duration = Duration::from_secs(30);
const BROKEN_TRIALS: u64 = 3;
/// If the old version fails this share of its calls, chance ejects instances of both.
const COMMON_FAILURES: f64 = 0.05;

pub(super) fn judge(plan: &ReleasePlan, evidence: &Evidence, now: Instant) -> Judgment {
    let Some(((node, id), worst)) = evidence.new_ejections.worst() else {
        return Judgment::Sound;
    };

    // Without its ejection, an instance would fail its share of the calls.
    let of_old = share(&evidence.old_ejections, &evidence.old_crashes);
    let of_new = share(&evidence.new_ejections, &evidence.new_crashes);
    let meanwhile = evidence
        .all_windows()
        .filter(|window| window.began + WINDOW >= worst.since);
    let old = Both::of(meanwhile).old;
    if of_new <= COMMON_MARGIN * of_old + plan.max_errors / 100.0
        || old.failed > COMMON_FAILURES * old.all
    {
        return Judgment::Sound;
    }

    let mostly = match &worst.failure {
        Some(last) if last.route.is_empty() => format!(", with {}", last.cause),
        Some(last) => format!(", with {} on {}", last.cause, last.route),
        None => String::new(),
    };
    let fault = Fault {
        cause: Cause::Errors,
        text: format!(
            "fails more often ({id} on {node} is ejected, and has failed {} trials){mostly}",
            worst.failed_trials
        ),
    };
    let is_broken = now >= worst.since + BROKEN_AFTER && worst.failed_trials >= BROKEN_TRIALS;
    if is_broken && evidence.step.percent == 100 {
        Judgment::WorseThanBefore(fault)
    } else if is_broken && old.all >= BASELINE_CALLS {
        Judgment::Worse(fault)
    } else {
        Judgment::Doubt(format!(
            "a good call to {id} on {node}, which callers have ejected"
        ))
    }
}

/// The share of a version's instances that are ejected.
fn share(ejections: &Ejections, instances: &Crashes) -> f64 {
    ejections.count() as f64 / instances.started().max(1) as f64
}
