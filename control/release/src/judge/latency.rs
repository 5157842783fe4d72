//! Whether the new version is slower than the old one, once it has had the calls to warm up.
//!
//! The logarithms of the latencies are compared, assuming a standard deviation of 1: a 99th
//! percentile at ten times the median.

use super::finding::{Against, Fault, Finding, SUSPICIOUS};
use crate::evidence::{BothVersions, Evidence, Source, Times, Window};
use crate::plan::{ReleasePlan, last_comparison};
use crate::release::Cause;

/// Added to both latencies, so that a fraction of a millisecond aborts nothing.
const FLOOR_MS: f64 = 1.0;
/// A slowdown is certain only after this many windows and calls, so that a pause aborts nothing.
const SLOW_WINDOWS: usize = 4;
const SLOW_CALLS: f64 = 30.0;
/// The calls with which an instance counts as warm.
const WARM_CALLS: f64 = 500.0;
/// A version that makes callers wait this much longer gets no time to warm up.
const UNBEARABLE_MS: f64 = 1000.0;
/// A version is still warming up while its logarithm falls by this much from the first half of its
/// calls to the second.
const IMPROVEMENT: f64 = 0.15;
/// The calls from which the present latency is taken.
const RECENT_CALLS: f64 = 100.0;
/// A route is not judged by fewer calls.
const ROUTE_CALLS: f64 = 10.0;

/// The times of both versions in one or more windows.
#[derive(Debug, Clone, Copy, Default)]
struct Slowdown {
    old: Times,
    new: Times,
    /// The sum of the logarithms of how far the new version is beyond its limit, each with its
    /// weight.
    excess: f64,
    weights: f64,
    slow_windows: usize,
}

/// Tests whether the new version is slower than the plan allows, by the latencies that one `source`
/// (callers or servers) reports. Returns `None` unless there is at least a suspicion.
pub(super) fn finding(
    plan: &ReleasePlan,
    evidence: &Evidence,
    source: Source,
    against: Against,
) -> Option<Finding> {
    let windows = evidence.windows(source);
    let slowdowns: Vec<_> = match against {
        Against::SameTime => warm_slowdowns(plan, evidence, source),
        Against::Earlier => {
            let old = earlier_times(evidence, source);
            windows
                .iter()
                .take_while(|window| window.step == evidence.step.number)
                .filter_map(|window| Slowdown::new(plan, old, window.new.calls.times))
                .collect()
        }
    };

    // Every run of time windows from the newest one backwards is scored, and the worst counts, so
    // that a fast past does not hide a version that has become slow.
    let mut worst = (0.0, Slowdown::default());
    let mut stretch = Slowdown::default();
    for slowdown in slowdowns {
        stretch.add(slowdown);
        // A brief slowdown may be a pause. It can make a step wait, but fails no release.
        let has_lasted = stretch.slow_windows >= SLOW_WINDOWS && stretch.new.count >= SLOW_CALLS;
        let limit = if has_lasted { f64::MAX } else { SUSPICIOUS };
        let score = stretch.score().min(limit);
        if score > worst.0 {
            worst = (score, stretch);
        }
    }

    let (mut score, stretch) = worst;
    if score < SUSPICIOUS {
        return None;
    }
    // A version that is still getting faster is only suspected.
    if against == Against::SameTime && !plan.warm_up.to_std().is_zero() {
        let timed: Vec<_> = same_time(plan, windows.iter()).collect();
        if is_improving(&timed) {
            score = SUSPICIOUS;
        }
    }
    let fault = Fault {
        cause: Cause::Latency,
        text: format!("is slower ({})", stretch.describe(against)),
    };
    Some(Finding { score, fault })
}

/// Compares each route at 100 % with itself in the earlier steps.
pub(super) fn slow_routes(plan: &ReleasePlan, evidence: &Evidence) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (route, history) in &evidence.routes {
        let has_calls = history.before.count.min(history.at_full_load.count) >= ROUTE_CALLS;
        let slowdown = Slowdown::new(plan, history.before, history.at_full_load);
        let Some(slowdown) = slowdown.filter(|_| has_calls && !route.is_empty()) else {
            continue;
        };
        if slowdown.score() >= SUSPICIOUS {
            let text = format!(
                "is slower on {route} (over {:.1} ms; before: under {:.1} ms)",
                slowdown.new.typical_ms().unwrap_or_default(),
                slowdown.old.typical_ms().unwrap_or_default()
            );
            let cause = Cause::Latency;
            findings.push(Finding {
                score: slowdown.score(),
                fault: Fault { cause, text },
            });
        }
    }
    findings
}

/// Says what the last step before 100 % waits for while the new version is too slow. Smaller steps
/// do not wait, because their few calls warm no cache.
pub(super) fn warming_up(plan: &ReleasePlan, evidence: &Evidence) -> Option<String> {
    if evidence.step.percent != last_comparison(plan) {
        return None;
    }
    [Source::Callers, Source::Servers]
        .into_iter()
        .map(|source| recent(plan, evidence, source))
        .find(|recent| recent.excess > 0.0)
        .map(|recent| {
            let times = recent.describe(Against::SameTime);
            format!("the new version to warm up ({times})")
        })
}

/// The newest windows, as far back as they are needed for a present latency.
fn recent(plan: &ReleasePlan, evidence: &Evidence, source: Source) -> Slowdown {
    let mut recent = Slowdown::default();
    for (slowdown, count) in same_time(plan, evidence.windows(source).iter()).zip(1..) {
        recent.add(slowdown);
        if count >= SLOW_WINDOWS && recent.new.count >= RECENT_CALLS {
            break;
        }
    }
    recent
}

fn same_time<'a>(
    plan: &ReleasePlan,
    windows: impl Iterator<Item = &'a Window>,
) -> impl Iterator<Item = Slowdown> {
    windows.filter_map(|window| Slowdown::new(plan, window.old.calls.times, window.new.calls.times))
}

/// Compares the latencies of both versions in each time window after the new version's warm-up,
/// newest first.
///
/// The warm-up ends when the plan's `warm_up` has passed since the first call and the new instances
/// have had `WARM_CALLS` each on average. It also ends, whatever the calls, when `warm_up` has
/// passed in the last step before 100 %.
fn warm_slowdowns(plan: &ReleasePlan, evidence: &Evidence, source: Source) -> Vec<Slowdown> {
    let windows = evidence.windows(source);
    // A version that is slower by more than `UNBEARABLE_MS` gets no time to warm up.
    if recent(plan, evidence, source).is_unbearable() {
        return same_time(plan, windows.iter()).collect();
    }

    // The windows are visited from the oldest on, counting the calls that have warmed the version.
    let needed_calls = WARM_CALLS * evidence.new_crashes.started().max(1) as f64;
    let mut calls = 0.0;
    let mut first_call = None;
    let mut last_step = None;
    let mut warm = Vec::new();
    for window in windows.iter().rev() {
        let Some(slowdown) = Slowdown::new(plan, window.old.calls.times, window.new.calls.times)
        else {
            continue;
        };
        first_call.get_or_insert(window.began);
        if window.percent >= last_comparison(plan) {
            last_step.get_or_insert(window.began);
        }

        let is_over =
            |began: Option<_>| began.is_some_and(|at| window.began - at >= plan.warm_up.to_std());
        let has_calls = calls >= needed_calls || plan.warm_up.to_std().is_zero();
        if is_over(last_step) || is_over(first_call) && has_calls {
            warm.push(slowdown);
        }
        calls += slowdown.new.count;
    }
    warm.reverse();
    warm
}

/// Whether the second half of the new version's calls was quicker than the first.
fn is_improving(newest_first: &[Slowdown]) -> bool {
    let calls: f64 = newest_first.iter().map(|it| it.new.count).sum();
    let mut second = Slowdown::default();
    let mut first = Slowdown::default();
    for slowdown in newest_first {
        if second.new.count < calls / 2.0 {
            second.add(*slowdown);
        } else {
            first.add(*slowdown);
        }
    }
    first.weights > 0.0
        && second.excess / second.weights + IMPROVEMENT < first.excess / first.weights
}

/// The times of the old version before this step: in all steps, or in the last one if that was
/// slower.
fn earlier_times(evidence: &Evidence, source: Source) -> Times {
    let present = evidence.step.number;
    let in_steps = |steps: std::ops::Range<u32>| {
        let windows = evidence.windows(source).iter();
        BothVersions::of(windows.filter(|window| steps.contains(&window.step)))
            .old
            .times
    };
    let all = in_steps(0..present);
    let last = in_steps(present.saturating_sub(1)..present);
    if last.typical_ms() > all.typical_ms() {
        last
    } else {
        all
    }
}

impl Slowdown {
    /// Returns none unless both versions have times.
    fn new(plan: &ReleasePlan, old: Times, new: Times) -> Option<Self> {
        let ratio = (new.typical_ms()? + FLOOR_MS) / (old.typical_ms()? + FLOOR_MS);
        let beyond_limit = (ratio / plan.max_slowdown).ln();
        // The inverse of the variance of a difference of two means.
        let weight = old.count * new.count / (old.count + new.count);
        Some(Self {
            old,
            new,
            excess: weight * beyond_limit,
            weights: weight,
            slow_windows: usize::from(beyond_limit > 0.0),
        })
    }

    fn add(&mut self, other: Self) {
        self.old.add(other.old);
        self.new.add(other.new);
        self.excess += other.excess;
        self.weights += other.weights;
        self.slow_windows += other.slow_windows;
    }

    /// The logarithm of the likelihood ratio for a normal mean, against one at the limit.
    fn score(&self) -> f64 {
        self.excess.max(0.0).powi(2) / self.weights / 2.0
    }

    fn is_unbearable(&self) -> bool {
        self.new.typical_ms() > self.old.typical_ms().map(|old| old + UNBEARABLE_MS)
    }

    fn describe(&self, against: Against) -> String {
        let before = match against {
            Against::SameTime => "",
            Against::Earlier => " before",
        };
        format!(
            "new: {:.1} ms in {} calls; old{before}: {:.1} ms",
            self.new.typical_ms().unwrap_or_default(),
            self.new.count,
            self.old.typical_ms().unwrap_or_default()
        )
    }
}
