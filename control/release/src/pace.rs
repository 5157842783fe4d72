//! When a step has had enough calls and time, which steps are too small for the calls that there
//! are, and how long the rest will take.

use std::time::{Duration, Instant};

use crate::evidence::{Evidence, Step, WINDOW};
use crate::plan::{ReleasePlan, last_comparison};

/// The good calls that each version needs in any step.
pub(crate) const CALLS_MIN: f64 = 10.0;
/// After this time, or the plan's if that is longer, a step is content with [`CALLS_MIN`].
pub(crate) const CALLS_WAIT: Duration = Duration::from_secs(5 * 60);
/// A step is too small if it does not get [`CALLS_MIN`] in this time, or the plan's if that is
/// longer.
const SMALL_STEP: Duration = Duration::from_secs(60);
/// The time after which the reports of a step are about that step, and show its rate of calls.
const SETTLED: Duration = WINDOW.saturating_mul(2);

/// How far a step is, with its numbers in words.
#[derive(Debug, PartialEq)]
pub(crate) enum Pace {
    /// The release goes on to this share; from 100 % that is the promotion.
    Advance(u8, String),
    Wait(String),
}

/// Says whether a step of a release has had enough calls and time to end, or what it still lacks.
/// It assumes that the new version has been judged sound.
///
/// A step needs calls to both versions, and a minimum of time. The first thing that it lacks is the
/// one that the operator is told.
pub(crate) fn pace(plan: &ReleasePlan, evidence: &Evidence, now: Instant) -> Pace {
    let step = &evidence.step;
    let Step { percent, calls, .. } = *step;
    let elapsed = now.saturating_duration_since(step.began);

    // A service with few calls must be able to finish, so after a long step fewer calls suffice.
    let needed = if elapsed >= CALLS_WAIT.max(plan.step_time.to_std()) {
        CALLS_MIN
    } else {
        needed_calls(plan, percent)
    };
    let missing = needed - answered(evidence);
    let left = least_time(plan, percent).saturating_sub(elapsed);

    // A wait for calls that do not come at all gets an explanation.
    if step.first_report.is_none() && elapsed >= SETTLED {
        return Pace::Wait(silence(evidence));
    }
    if calls.new.all == 0.0 && is_missed(step) && has_settled(step, now) {
        return Pace::Wait(format!(
            "a call to the new version: all {} went to the old one, so the callers avoid it, \
             have few visitors or hash keys, or do not follow the split",
            calls.old.all
        ));
    }

    if missing > 0.0 {
        return Pace::Wait(format!(
            "{missing} more of {needed} good calls to the new version"
        ));
    }
    // An old version that is down need not get calls: callers avoid it, and the new version may be
    // its fix.
    if percent < 100 && calls.old.all < CALLS_MIN && !evidence.total().old.is_down() {
        let missing = CALLS_MIN - calls.old.all;
        return Pace::Wait(format!("{missing} more calls to the old version"));
    }
    if !left.is_zero() {
        return Pace::Wait(seconds_more(left));
    }

    // No step follows 100 %: an advance from there is the promotion.
    if percent == 100 {
        return Pace::Advance(100, format!("passed 100 % (new: {})", calls.new));
    }
    Pace::Advance(
        plan.step_after(percent),
        format!("passed {percent} % ({calls})"),
    )
}

pub(crate) fn seconds_more(left: Duration) -> String {
    format!("{} s more at this step", left.as_secs_f64().ceil())
}

/// Estimates the time until a release is promoted, if calls go on at their present rate. Returns
/// `None` without calls.
pub(crate) fn estimate(plan: &ReleasePlan, evidence: &Evidence, now: Instant) -> Option<Duration> {
    let step = &evidence.step;
    let rate = step.rate(now).filter(|rate| *rate > 0.0)?;
    let time_for = |calls: f64, percent: u8| {
        let seconds = calls.max(0.0) / (rate * f64::from(percent) / 100.0);
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    };

    // The present step has had some of its time and calls, and each later one begins with none.
    let mut total = Duration::ZERO;
    let mut percent = step.percent.max(plan.step_after(0));
    let mut elapsed = now.saturating_duration_since(step.began);
    let mut calls_so_far = answered(evidence);
    loop {
        // A step whose share is too small to get its calls will be skipped, and takes no time.
        if !is_too_small(plan, percent, rate) {
            // As in `pace`: a step waits for its calls only so long, but always for the minimum of
            // calls and for its time.
            let patience = CALLS_WAIT
                .max(plan.step_time.to_std())
                .saturating_sub(elapsed);
            let time = time_for(needed_calls(plan, percent) - calls_so_far, percent)
                .min(patience)
                .max(time_for(CALLS_MIN - calls_so_far, percent))
                .max(least_time(plan, percent).saturating_sub(elapsed));
            total = total.saturating_add(time);
        }
        if percent == 100 {
            return Some(total);
        }
        percent = plan.step_after(percent);
        elapsed = Duration::ZERO;
        calls_so_far = 0.0;
    }
}

/// The share to go on with, and why, if a step cannot get enough calls. The last one before 100 %
/// is never skipped.
pub(crate) fn skip(plan: &ReleasePlan, step: &Step, now: Instant) -> Option<(u8, String)> {
    let Step { percent, calls, .. } = *step;
    if !has_settled(step, now) || percent >= last_comparison(plan) || calls.new.all >= CALLS_MIN {
        return None;
    }

    let rate = step.rate(now)?;
    let mut next = plan.step_after(percent);
    let why = if is_too_small(plan, percent, rate) {
        while is_too_small(plan, next, rate) {
            next = plan.step_after(next);
        }
        format!("{rate:.1} calls/s are too few for it")
    } else if calls.new.all == 0.0 && is_missed(step)
        || now.saturating_duration_since(step.began) >= SMALL_STEP.max(plan.step_time.to_std())
    {
        format!(
            "only {} of {} calls went to the new version",
            calls.new.all,
            calls.new.all + calls.old.all
        )
    } else {
        return None;
    };
    Some((next, format!("skipped {percent} %: {why}")))
}

/// The first reports of a step also have calls from before it.
fn has_settled(step: &Step, now: Instant) -> bool {
    step.first_report.is_some_and(|at| now >= at + SETTLED)
}

fn is_too_small(plan: &ReleasePlan, percent: u8, rate: f64) -> bool {
    let seconds = SMALL_STEP.max(plan.step_time.to_std()).as_secs_f64();
    percent < last_comparison(plan) && rate * seconds * f64::from(percent) / 100.0 < CALLS_MIN
}

/// Whether chance cannot explain that the new version has no call in a step.
fn is_missed(step: &Step) -> bool {
    step.calls.old.all * f64::from(step.percent) / 100.0 >= CALLS_MIN
}

fn needed_calls(plan: &ReleasePlan, percent: u8) -> f64 {
    (f64::from(plan.step_calls) * f64::from(percent) / 100.0)
        .ceil()
        .max(CALLS_MIN)
}

/// The shortest time of a step. The last one lasts until reports of its own calls have arrived.
pub(crate) fn least_time(plan: &ReleasePlan, percent: u8) -> Duration {
    if percent == 100 {
        plan.step_time.to_std().max(SETTLED)
    } else {
        plan.step_time.to_std()
    }
}

/// The good calls of the new version in this step. A call that hangs has not failed yet, but has no
/// time either.
fn answered(evidence: &Evidence) -> f64 {
    let new = evidence.step.calls.new;
    if evidence.total().old.times.count > 0.0 {
        new.times.count
    } else {
        new.good()
    }
}

/// Says why no calls are reported.
fn silence(evidence: &Evidence) -> String {
    if evidence.refused_reporters.is_empty() {
        return "a report of calls: either there are no calls, or neither the callers nor the \
                instances use the SDK or a sidecar. Envoy, Traefik and DNS clients report nothing"
            .to_owned();
    }
    format!(
        "a report of calls: those of {} are refused, because the token lacks service:write on \
         that name",
        evidence.refused_reporters.join(", ")
    )
}
