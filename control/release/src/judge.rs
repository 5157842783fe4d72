//! Compares the new version with the old one.
//!
//! Both tests are log-likelihood ratios against "the new version is within its limit". Each takes
//! the stretch of recent windows with the highest score, so that a version which turns bad late is
//! not excused by its good past.

use std::time::Instant;

use crate::evidence::{Evidence, Window};
use crate::plan::ReleasePlan;

/// Chance reaches this score in about one of 100,000 looks.
const CERTAIN: f64 = 9.0;
/// Above this score, a step waits for more calls.
const SUSPICIOUS: f64 = 2.0;
/// The new version may have this multiple of the old one's failures, because a common fault does
/// not hit all alike.
const COMMON_MARGIN: f64 = 1.3;
/// Added to both latencies, so that a fraction of a millisecond aborts nothing.
const LATENCY_FLOOR_MS: f64 = 1.0;
/// A slowdown is certain only after this many windows and calls, so that a cold cache or a pause
/// aborts nothing.
const SLOW_WINDOWS: usize = 4;
const SLOW_CALLS: f64 = 30.0;
/// The good calls that each version needs in any step.
const CALLS_MIN: f64 = 10.0;

/// What the evidence says about a step, with its numbers in words.
#[derive(Debug, PartialEq)]
pub(crate) enum Judgment {
    Pass(String),
    Wait(String),
    Fail(String),
}

/// A stretch of windows in which the new version looks worse.
#[derive(Clone, Copy, Default)]
struct Suspicion {
    score: f64,
    calls: Window,
}

impl Suspicion {
    fn raise(&mut self, score: f64, calls: Window) {
        if score > self.score {
            *self = Self { score, calls };
        }
    }
}

pub(crate) fn judge(
    plan: &ReleasePlan,
    percent: u8,
    evidence: &Evidence,
    now: Instant,
) -> Judgment {
    let errors = more_errors(plan, evidence);
    let latency = slower(plan, evidence);
    let (Suspicion { score, calls }, fault) = if errors.score >= latency.score {
        (errors, "fails more often")
    } else {
        (latency, "is slower")
    };
    if score >= CERTAIN {
        return Judgment::Fail(format!("at {percent} %, the new version {fault} ({calls})"));
    }
    let step = evidence.step;
    let needed = (f64::from(plan.step_calls) * f64::from(percent) / 100.0)
        .ceil()
        .max(CALLS_MIN);
    let left = plan
        .step_time
        .to_std()
        .saturating_sub(now.saturating_duration_since(evidence.step_began));
    let newest = evidence.windows.iter().find(|window| window.new.all > 0.0);
    Judgment::Wait(
        if let Some(outage) = newest.filter(|window| window.old.is_down() && window.new.is_down()) {
            format!("the end of a failure of both versions ({outage})")
        } else if score >= SUSPICIOUS {
            format!("more calls, to tell whether the new version {fault} ({calls})")
        } else if step.new.good() < needed {
            format!(
                "{} more of {needed} good calls to the new version",
                needed - step.new.good()
            )
        } else if step.old.all < CALLS_MIN {
            format!("{} more calls to the old version", CALLS_MIN - step.old.all)
        } else if !left.is_zero() {
            format!("{} s more at this step", left.as_secs_f64().ceil())
        } else {
            return Judgment::Pass(format!("passed {percent} % ({step})"));
        },
    )
}

/// Compares the failures of the new version with a Poisson number of allowed ones.
fn more_errors(plan: &ReleasePlan, evidence: &Evidence) -> Suspicion {
    let mut worst = Suspicion::default();
    let mut sum = Window::default();
    let mut allowed = 0.0;
    let mut uncertainty = 0.0;
    for window @ Window { old, new } in evidence
        .windows
        .iter()
        .filter(|window| window.old.all > 0.0 && !window.old.is_down())
    {
        sum.add(window);
        allowed += new.all * (COMMON_MARGIN * old.failed / old.all + plan.max_errors / 100.0);
        // The old version's rate is an estimate too, and a poor one if it has few calls.
        uncertainty += new.all * new.all / old.all;
        let failed = sum.new.failed;
        if failed > allowed {
            let score = failed * (failed / allowed).ln() - (failed - allowed);
            worst.raise(score / (1.0 + uncertainty / sum.new.all), sum);
        }
    }
    worst
}

/// Compares the logarithms of the latencies, assuming a standard deviation of 1: a 99th percentile
/// at ten times the median.
fn slower(plan: &ReleasePlan, evidence: &Evidence) -> Suspicion {
    let mut worst = Suspicion::default();
    let mut sum = Window::default();
    let mut excess = 0.0;
    let mut weights = 0.0;
    let mut slow_windows = 0;
    for window @ Window { old, new } in &evidence.windows {
        let (Some(old_ms), Some(new_ms)) = (old.latency_ms(), new.latency_ms()) else {
            continue;
        };
        let beyond_limit =
            ((new_ms + LATENCY_FLOOR_MS) / (old_ms + LATENCY_FLOOR_MS) / plan.max_slowdown).ln();
        let weight = old.timed * new.timed / (old.timed + new.timed);
        sum.add(window);
        excess += weight * beyond_limit;
        weights += weight;
        slow_windows += usize::from(beyond_limit > 0.0);
        let score = f64::max(excess, 0.0).powi(2) / weights / 2.0;
        let has_lasted = slow_windows >= SLOW_WINDOWS && sum.new.timed >= SLOW_CALLS;
        worst.raise(
            if has_lasted {
                score
            } else {
                score.min(SUSPICIOUS)
            },
            sum,
        );
    }
    worst
}
