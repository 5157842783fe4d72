//! Whether the new version has fewer good calls than the old one: in all, and on single routes.

use std::collections::{BTreeMap, BTreeSet};

use callboard_diagnosis::traffic::{Episode, LASTING, Moment, Step, present_episode};
use callboard_proto::good_calls::{Comparison, Histogram, LIKELY, MARGIN, Share, USUAL_CALLS};

use super::finding::{Against, Finding, Strength};
use super::gauge::{Gauge, Reference, Test, Version};
use super::warm_up::{first_warm, is_improving};
use super::words::{describe, typical_ms};
use crate::evidence::{Evidence, Side, Source, Times, Window};
use crate::plan::{ReleasePlan, last_comparison};

/// From this score on, a step waits for more calls.
const SUSPICIOUS: f64 = 2.0;
/// The number of routes that each gauge tests: those with its most bad calls.
const TESTED_ROUTES: usize = 8;
/// A version whose calls are mostly late, and take this many times as long, gets this part of a
/// warm-up.
const FAR_SLOWER: f64 = 20.0;
const SHORT_WARM_UP: f64 = 0.2;

/// Tests the calls that one `source` reports. More general findings come first.
pub(super) fn findings(
    plan: &ReleasePlan,
    evidence: &Evidence,
    source: Source,
    against: Against,
) -> Vec<Finding> {
    let reference = &reference(plan, evidence, source, against);
    let mut findings = Vec::new();
    for gauge in [
        Gauge::Failed,
        Gauge::FailedOrDoubtful,
        Gauge::Slower,
        Gauge::Late,
    ] {
        let of_all = Test {
            reference,
            gauge,
            route: None,
        };
        let of_routes = worst_routes(of_all).into_iter().map(|route| Test {
            route: Some(route),
            ..of_all
        });
        findings.extend([of_all].into_iter().chain(of_routes).filter_map(finding));
    }
    findings
}

fn reference<'a>(
    plan: &'a ReleasePlan,
    evidence: &'a Evidence,
    source: Source,
    against: Against,
) -> Reference<'a> {
    // While the old version fails most calls, the cause is hardly in the new one.
    let all = evidence.windows(source).iter().rev();
    let all = all.filter(|window| !window.old.calls.is_down());
    let mut windows: Vec<_> = all.clone().filter(|it| !it.has_full_load).collect();

    let mut earlier = None;
    if against == Against::Earlier {
        let last_step = windows.last().map(|window| window.step);
        let sum: &mut Side = earlier.insert(Side::default());
        for window in windows.iter().filter(|it| Some(it.step) == last_step) {
            sum.add(window.old.clone());
        }
        windows = all.filter(|it| it.step == evidence.step.number).collect();
    }

    let routes = evidence.routes.iter();
    let bounds = routes.filter_map(|(name, route)| Some((name.as_str(), route.bound_ms()?)));
    let mut reference = Reference {
        plan,
        evidence,
        source,
        windows,
        earlier,
        bounds: bounds.collect(),
        slower_routes: BTreeSet::new(),
    };
    reference.slower_routes = slower_routes(&reference);
    reference
}

/// The routes whose typical call takes longer at the new version than the plan allows.
fn slower_routes<'a>(reference: &Reference<'a>) -> BTreeSet<&'a str> {
    let mut times = BTreeMap::<&str, [Times; 2]>::new();
    for window in &reference.windows {
        for (route, new) in &window.new.routes {
            let old = reference.old_in(window).routes.get(route);
            if let (Some(old_ms), Some(new_ms)) =
                (old.and_then(Histogram::typical_ms), new.typical_ms())
            {
                let [old_sum, new_sum] = times.entry(route).or_default();
                old_sum.add(Times::new(new.calls(), old_ms));
                new_sum.add(Times::new(new.calls(), new_ms));
            }
        }
    }

    let allowed = |old: Times| Some(reference.plan.max_slowdown * old.typical_ms()?);
    times.retain(|_, [old, new]| new.typical_ms() > allowed(*old));
    times.into_keys().collect()
}

/// Most versions make some route do more, so the median of a single one is not tested.
fn worst_routes(of_all: Test<'_>) -> Vec<&str> {
    let reference = of_all.reference;
    let mut by_route = BTreeMap::<&str, f64>::new();
    for Window { new, .. } in &reference.windows {
        if of_all.gauge == Gauge::Late {
            for (route, times) in &new.routes {
                let bound_ms = reference.bound_ms(route, Version::New);
                *by_route.entry(route).or_default() += bound_ms.map_or(0.0, |ms| times.above(ms));
            }
        } else if of_all.gauge != Gauge::Slower {
            for row in new.bad.iter().filter(|row| of_all.is_bad(row)) {
                *by_route.entry(&row.route).or_default() += row.calls;
            }
        }
    }

    let mut routes: Vec<_> = by_route.into_iter().collect();
    routes.retain(|(route, bad)| !route.is_empty() && *bad > 0.0);
    routes.sort_by(|one, other| other.1.total_cmp(&one.1));
    routes
        .into_iter()
        .take(TESTED_ROUTES)
        .map(|(route, _)| route)
        .collect()
}

/// Returns none unless there is at least a suspicion.
fn finding(test: Test<'_>) -> Option<Finding> {
    let steps = test.steps();
    let episode = episode(test, &steps)?;
    let windows = &test.reference.windows[episode.since as usize..];
    if have_only_moved(test, windows) {
        return None;
    }

    // That the old version has had few calls makes a fault uncertain, but is no reason to go on.
    let whole = episode.whole();
    let mut strength = if episode.is_certain {
        Strength::Certain
    } else if whole.calls.bad < 2.0 {
        return None;
    } else if whole.score() >= LIKELY {
        Strength::Strong
    } else if Comparison::at_most(whole.calls, whole.limit()).score() >= SUSPICIOUS {
        Strength::Weak
    } else {
        return None;
    };
    if test.gauge.is_of_time() && test.reference.earlier.is_none() {
        strength = after_warm_up(test, &steps, &episode, strength)?;
    }
    Some(Finding {
        strength,
        fault: describe(test, windows, episode.calls()),
    })
}

fn episode(test: Test<'_>, steps: &[(Step, Comparison)]) -> Option<Episode> {
    // A scanner comes in bursts, and any process may pause. Servers report one after the other, so
    // the newest window may have a common fault only from those of the new version.
    let lasting = match (test.gauge, test.reference.source) {
        (Gauge::Failed, Source::Callers) => 1,
        (Gauge::Failed, Source::Servers) => 2,
        _ => LASTING,
    };
    let now = Moment {
        step: 0,
        patience: Step::MAX,
    };
    present_episode(steps, lasting, now)
}

/// A new instance may be slow until its caches are filled. Returns none while its step need not
/// wait for that, because smaller steps have too few calls to fill any.
fn after_warm_up(
    test: Test<'_>,
    steps: &[(Step, Comparison)],
    of_all: &Episode,
    strength: Strength,
) -> Option<Strength> {
    let Reference { plan, evidence, .. } = test.reference;
    if plan.warm_up.to_std().is_zero() {
        return Some(strength);
    }

    let times = typical_ms(test, &test.reference.windows[of_all.since as usize..]);
    let is_far_slower = test.gauge == Gauge::Late
        && of_all.calls().rate() > 0.5
        && times.is_some_and(|[old_ms, new_ms]| new_ms > FAR_SLOWER * old_ms);
    let first = if is_far_slower {
        first_warm(test.reference, SHORT_WARM_UP).map(|_| 0)
    } else {
        first_warm(test.reference, 1.0)
    };
    let Some(first) = first else {
        return (evidence.step.percent == last_comparison(plan)).then_some(Strength::Cold);
    };

    let warm = &steps[steps.partition_point(|(position, _)| (*position as usize) < first)..];
    let is_certain = episode(test, warm).is_some_and(|it| it.is_certain) && !is_improving(test);
    Some(if is_certain {
        Strength::Certain
    } else {
        strength.min(Strength::Strong)
    })
}

/// Whether the service has no more doubtful calls than it had in some step. Under a hash policy,
/// the client that causes them may have moved to the new version.
fn have_only_moved(test: Test<'_>, meanwhile: &[&Window]) -> bool {
    if test.gauge != Gauge::FailedOrDoubtful {
        return false;
    }
    let Reference {
        evidence, source, ..
    } = test.reference;
    let of_old = |windows: &[&Window]| Share::sum(windows.iter().map(|it| test.of_old(&it.old)));

    let all = evidence.windows(*source).iter();
    let all: Vec<_> = all.filter(|window| !window.old.calls.is_down()).collect();
    let steps = all.chunk_by(|one, next| one.step == next.step).map(of_old);
    let usual = steps.filter(|old| old.all >= USUAL_CALLS).map(Share::rate);

    let mut both = of_old(meanwhile);
    both.add(Share::sum(meanwhile.iter().map(|it| test.of_new(it))));
    both.rate() <= MARGIN * usual.fold(0.0, f64::max)
}
