//! Whether the new version is slower than the old one, once it has had the calls to warm up: on all
//! routes together, and on single ones.

use std::collections::BTreeSet;

use super::finding::{Against, Fault, Finding, SUSPICIOUS};
use super::slowdown::{Limit, Paired, Slowdown, paired};
use crate::evidence::{Evidence, Source, Window};
use crate::plan::{ReleasePlan, last_comparison};
use crate::release::Cause;

const FLOOR_MS: f64 = 1.0;
/// A single route has a wider limit, because most versions make some route do more.
const ROUTE_FACTOR: f64 = 2.0;
const ROUTE_FLOOR_MS: f64 = 25.0;
/// A slowdown is certain only after this many windows and calls, so that a pause aborts nothing.
const SLOW_WINDOWS: usize = 4;
const SLOW_CALLS: f64 = 30.0;
/// The calls with which an instance counts as warm.
const WARM_CALLS: f64 = 500.0;
/// A version that takes this many times as long, and this much longer, gets this part of a warm-up.
const FAR_SLOWER: f64 = 20.0;
const FAR_SLOWER_MS: f64 = 100.0;
const SHORT_WARM_UP: f64 = 0.2;
/// A version that makes callers wait this much longer gets no time to warm up.
const UNBEARABLE_MS: f64 = 1000.0;
/// A version is still warming up while its logarithm falls by this much from the first half of its
/// calls to the second.
const IMPROVEMENT: f64 = 0.15;
/// The calls from which the present latency is taken.
const RECENT_CALLS: f64 = 100.0;
/// With fewer calls, a route is not suspected, and fails no release.
const SUSPECTED_ROUTE_CALLS: f64 = 3.0;
const ROUTE_CALLS: f64 = 10.0;
/// A route is tested if it was slow in one of this many newest windows.
const LATELY: usize = 24;

/// One test.
struct Comparison<'a> {
    plan: &'a ReleasePlan,
    evidence: &'a Evidence,
    against: Against,
    /// None stands for all routes.
    route: Option<&'a str>,
    /// Newest first.
    slowdowns: Vec<(&'a Window, Slowdown)>,
}

/// Tests whether the new version is slower than the plan allows, by the latencies that one `source`
/// (callers or servers) reports.
pub(super) fn findings(
    plan: &ReleasePlan,
    evidence: &Evidence,
    source: Source,
    against: Against,
) -> Vec<Finding> {
    let comparisons = comparisons(plan, evidence, source, against);
    let mut findings: Vec<_> = comparisons.iter().filter_map(Comparison::finding).collect();

    // One slow route can make the whole version slow.
    let slow_routes = comparisons
        .iter()
        .filter(|it| it.is_slow_now())
        .filter_map(|it| it.route);
    if let [only] = slow_routes.collect::<Vec<_>>()[..] {
        for finding in findings.iter_mut().filter(|it| it.fault.changed.is_empty()) {
            finding.fault.changed.push(only.to_owned());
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
    let slow = [Source::Callers, Source::Servers]
        .into_iter()
        .flat_map(|source| comparisons(plan, evidence, source, Against::SameTime))
        .find(Comparison::is_slow_now)?;
    Some(format!(
        "the new version to warm up {}",
        slow.describe(&slow.recent())
    ))
}

/// The test of all routes, and then those of single ones.
fn comparisons<'a>(
    plan: &'a ReleasePlan,
    evidence: &'a Evidence,
    source: Source,
    against: Against,
) -> Vec<Comparison<'a>> {
    let windows = paired(evidence, source, against);
    let of_all = Limit {
        factor: plan.max_slowdown,
        floor_ms: FLOOR_MS,
    };
    let of_route = Limit {
        factor: ROUTE_FACTOR * plan.max_slowdown,
        floor_ms: ROUTE_FLOOR_MS,
    };
    let routes = slow_routes(&windows, of_route)
        .into_iter()
        .map(|route| (Some(route), of_route));

    let mut comparisons = Vec::new();
    for (route, limit) in [(None, of_all)].into_iter().chain(routes) {
        let slowdowns = windows.iter().filter_map(|(window, pairs)| {
            let pairs = pairs
                .iter()
                .filter(|pair| route.is_none_or(|it| it == pair.route));
            Some((*window, Slowdown::of(pairs, limit)?))
        });
        comparisons.push(Comparison {
            plan,
            evidence,
            against,
            route,
            slowdowns: slowdowns.collect(),
        });
    }
    comparisons
}

/// The routes that were lately slow. The only route of a service needs no test of its own.
fn slow_routes<'a>(windows: &[Paired<'a>], limit: Limit) -> BTreeSet<&'a str> {
    let pairs = windows.iter().take(LATELY).flat_map(|(_, pairs)| pairs);
    let slow = pairs
        .clone()
        .filter(|pair| Slowdown::of([*pair], limit).is_some_and(|it| it.excess > 0.0));
    let mut routes: BTreeSet<_> = slow.map(|pair| pair.route).collect();
    routes.retain(|route| pairs.clone().any(|other| other.route != *route));
    routes
}

impl Comparison<'_> {
    /// Returns none unless there is at least a suspicion.
    fn finding(&self) -> Option<Finding> {
        let (suspected_calls, certain_calls) = match self.route {
            None => (0.0, SLOW_CALLS),
            Some(_) => (SUSPECTED_ROUTE_CALLS, ROUTE_CALLS),
        };

        // Every run of time windows from the newest one backwards is scored, and the worst counts,
        // so that a fast past does not hide a version that has become slow.
        let mut worst = (0.0, Slowdown::default());
        let mut stretch = Slowdown::default();
        for (_, slowdown) in &self.slowdowns[..self.judged_windows()] {
            stretch.add(*slowdown);
            // A brief slowdown may be a pause. It can make a step wait, but fails no release.
            let has_lasted =
                stretch.slow_windows >= SLOW_WINDOWS && stretch.new_calls >= certain_calls;
            let limit = if has_lasted { f64::MAX } else { SUSPICIOUS };
            let score = stretch.score().min(limit);
            if score > worst.0 && stretch.new_calls >= suspected_calls {
                worst = (score, stretch);
            }
        }

        let (mut score, stretch) = worst;
        if score < SUSPICIOUS {
            return None;
        }
        // A version that is still getting faster is only suspected.
        if self.may_warm_up() && self.is_improving() {
            score = SUSPICIOUS;
        }
        let fault = Fault {
            cause: Cause::Latency,
            text: format!("is slower {}", self.describe(&stretch)),
            changed: self.route.map(str::to_owned).into_iter().collect(),
        };
        Some(Finding { score, fault })
    }

    fn may_warm_up(&self) -> bool {
        self.against == Against::SameTime && !self.plan.warm_up.to_std().is_zero()
    }

    /// The number of the newest windows that a warm-up does not excuse.
    fn judged_windows(&self) -> usize {
        let recent = self.recent();
        let is_inexcusable = !self.may_warm_up()
            || recent.is_beyond(1.0, UNBEARABLE_MS)
            || recent.is_beyond(FAR_SLOWER, FAR_SLOWER_MS) && self.warm_windows(SHORT_WARM_UP) > 0;
        if is_inexcusable {
            self.slowdowns.len()
        } else {
            self.warm_windows(1.0)
        }
    }

    /// The number of windows after a `part` of the warm-up.
    ///
    /// The warm-up ends when the plan's `warm_up` has passed since the first call and the new
    /// instances have had `WARM_CALLS` each on average. It also ends, whatever the calls, when
    /// `warm_up` has passed in the last step before 100 %.
    fn warm_windows(&self, part: f64) -> usize {
        let needed_time = self.plan.warm_up.to_std().mul_f64(part);
        let needed_calls = part * WARM_CALLS * self.evidence.new_crashes.started().max(1) as f64;

        let mut calls = 0.0;
        let mut first_call = None;
        let mut last_step = None;
        for (age, (window, _)) in self.slowdowns.iter().enumerate().rev() {
            first_call.get_or_insert(window.began);
            if window.percent >= last_comparison(self.plan) {
                last_step.get_or_insert(window.began);
            }

            let is_over =
                |began: Option<_>| began.is_some_and(|at| window.began - at >= needed_time);
            if is_over(last_step) || is_over(first_call) && calls >= needed_calls {
                return age + 1;
            }
            calls += window.new.calls.times.count;
        }
        0
    }

    /// The newest windows, as far back as they are needed for a present latency.
    fn recent(&self) -> Slowdown {
        let needed_calls = self.route.map_or(RECENT_CALLS, |_| ROUTE_CALLS);
        let mut recent = Slowdown::default();
        for ((_, slowdown), count) in self.slowdowns.iter().zip(1..) {
            recent.add(*slowdown);
            if count >= SLOW_WINDOWS && recent.new_calls >= needed_calls {
                break;
            }
        }
        recent
    }

    fn is_slow_now(&self) -> bool {
        let recent = self.recent();
        recent.excess > 0.0 && (self.route.is_none() || recent.new_calls >= ROUTE_CALLS)
    }

    /// Whether the second half of the new version's calls was quicker than the first.
    fn is_improving(&self) -> bool {
        let calls: f64 = self.slowdowns.iter().map(|(_, it)| it.new_calls).sum();
        let mut second = Slowdown::default();
        let mut first = Slowdown::default();
        for (_, slowdown) in &self.slowdowns {
            if second.new_calls < calls / 2.0 {
                second.add(*slowdown);
            } else {
                first.add(*slowdown);
            }
        }
        first.weights > 0.0
            && second.excess / second.weights + IMPROVEMENT < first.excess / first.weights
    }

    fn describe(&self, slowdown: &Slowdown) -> String {
        let times = slowdown.describe(self.against);
        match self.route {
            Some(route) => format!("on {route} ({times})"),
            None => format!("({times})"),
        }
    }
}
