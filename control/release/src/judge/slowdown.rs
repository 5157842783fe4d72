//! Compares the times of successful calls, each route with itself. A route that only one version
//! serves is left out, so a version is not slower for doing what the old one refused at once.
//!
//! The logarithms of the latencies are compared, assuming a standard deviation of 1: a 99th
//! percentile at ten times the median.

use std::collections::BTreeMap;

use super::finding::Against;
use crate::evidence::{Evidence, Side, Source, Times, Window};

/// How much slower the new version may be.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub(super) factor: f64,
    /// Added to both latencies, so that a small difference aborts nothing.
    pub(super) floor_ms: f64,
}

/// The times of both versions on one route, or on all if it is empty.
pub(super) struct Pair<'a> {
    pub(super) route: &'a str,
    old: Times,
    new: Times,
}

/// A window with the times that can be compared in it.
pub(super) type Paired<'a> = (&'a Window, Vec<Pair<'a>>);

/// The times of both versions in one or more windows.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Slowdown {
    /// Both have the same weight for each route and window.
    old: Times,
    new: Times,
    pub(super) new_calls: f64,
    /// The sum of the logarithms of how far the new version is beyond its limit, each with its
    /// weight.
    pub(super) excess: f64,
    pub(super) weights: f64,
    pub(super) slow_windows: usize,
}

/// The windows of a source, newest first.
pub(super) fn paired(evidence: &Evidence, source: Source, against: Against) -> Vec<Paired<'_>> {
    let windows = evidence.windows(source);
    let has_routes = windows
        .iter()
        .any(|it| it.percent < 100 && !it.old.routes.is_empty());
    let earlier =
        (against == Against::Earlier).then(|| earlier_times(evidence, source, has_routes));

    let mut paired = Vec::new();
    for window in windows
        .iter()
        .take_while(|it| earlier.is_none() || it.step == evidence.step.number)
    {
        let old_on = |route: &str| match &earlier {
            Some(times) => times.get(route).copied(),
            None if has_routes => window.old.routes.get(route).copied(),
            None => Some(window.old.calls.times),
        };
        let pairs = times_of(&window.new, has_routes)
            .filter(|(route, _)| !evidence.changed.contains(route))
            .filter_map(|(route, new)| {
                Some(Pair {
                    route,
                    old: old_on(route)?,
                    new,
                })
            });
        paired.push((window, pairs.collect()));
    }
    paired
}

fn times_of(side: &Side, has_routes: bool) -> impl Iterator<Item = (&str, Times)> {
    let routes = side.routes.iter().filter(move |_| has_routes);
    let all = (!has_routes).then_some(("", side.calls.times));
    routes
        .map(|(route, times)| (route.as_str(), *times))
        .chain(all)
}

/// The times of the old version before this step: in all steps, or in the last one if that was
/// slower.
fn earlier_times(evidence: &Evidence, source: Source, has_routes: bool) -> BTreeMap<&str, Times> {
    let present = evidence.step.number;
    let mut routes = BTreeMap::<&str, (Times, Times)>::new();
    for window in evidence
        .windows(source)
        .iter()
        .filter(|it| it.step < present)
    {
        for (route, times) in times_of(&window.old, has_routes) {
            let (all, last) = routes.entry(route).or_default();
            all.add(times);
            if window.step + 1 == present {
                last.add(times);
            }
        }
    }

    let slower = |(all, last): (Times, Times)| {
        if last.typical_ms() > all.typical_ms() {
            last
        } else {
            all
        }
    };
    routes
        .into_iter()
        .map(|(route, times)| (route, slower(times)))
        .collect()
}

impl Slowdown {
    /// Compares pairs of one window. Returns none unless both versions have times.
    pub(super) fn of<'a>(
        pairs: impl IntoIterator<Item = &'a Pair<'a>>,
        limit: Limit,
    ) -> Option<Self> {
        let mut sum = Self::default();
        for Pair { old, new, .. } in pairs {
            let (Some(old_ms), Some(new_ms)) = (old.typical_ms(), new.typical_ms()) else {
                continue;
            };
            let ratio = (new_ms + limit.floor_ms) / (old_ms + limit.floor_ms);
            // The inverse of the variance of a difference of two means.
            let weight = old.count * new.count / (old.count + new.count);

            sum.old.add(Times::new(weight, old_ms));
            sum.new.add(Times::new(weight, new_ms));
            sum.new_calls += new.count;
            sum.excess += weight * (ratio / limit.factor).ln();
            sum.weights += weight;
        }

        sum.slow_windows = usize::from(sum.excess > 0.0);
        (sum.weights > 0.0).then_some(sum)
    }

    pub(super) fn add(&mut self, other: Self) {
        self.old.add(other.old);
        self.new.add(other.new);
        self.new_calls += other.new_calls;
        self.excess += other.excess;
        self.weights += other.weights;
        self.slow_windows += other.slow_windows;
    }

    /// The logarithm of the likelihood ratio for a normal mean, against one at the limit.
    pub(super) fn score(&self) -> f64 {
        self.excess.max(0.0).powi(2) / self.weights / 2.0
    }

    pub(super) fn is_beyond(&self, factor: f64, added_ms: f64) -> bool {
        self.new.typical_ms()
            > self
                .old
                .typical_ms()
                .map(|old| (factor * old).max(old + added_ms))
    }

    pub(super) fn describe(&self, against: Against) -> String {
        let before = match against {
            Against::SameTime => "",
            Against::Earlier => " before",
        };
        format!(
            "new: {:.1} ms in {} calls; old{before}: {:.1} ms",
            self.new.typical_ms().unwrap_or_default(),
            self.new_calls,
            self.old.typical_ms().unwrap_or_default()
        )
    }
}
