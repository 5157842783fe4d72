//! The ways to count a version's bad calls, each beside the old version, window by window.

use std::collections::{BTreeMap, BTreeSet};

use callboard_diagnosis::traffic::Step;
use callboard_proto::good_calls::{Comparison, Histogram, Share};

use crate::evidence::{BadCalls, Evidence, Side, Source, Window};
use crate::plan::ReleasePlan;

/// Added to the times of both versions, so that a tiny difference aborts nothing.
const FLOOR_MS: f64 = 1.0;

/// Which calls are bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gauge {
    Failed,
    /// Doubtful calls count together with failures, so that a version may turn a 500 into a 400.
    FailedOrDoubtful,
    /// Responses after the old version's median times the plan's slowdown, of which there may be half.
    Slower,
    /// Responses after the bound of their route.
    Late,
}

/// What the new version is compared with.
pub(super) struct Reference<'a> {
    pub(super) plan: &'a ReleasePlan,
    pub(super) evidence: &'a Evidence,
    pub(super) source: Source,
    /// Oldest first.
    pub(super) windows: Vec<&'a Window>,
    /// The old version in the last step below 100 %, if it gets no calls in these windows.
    pub(super) earlier: Option<Side>,
    /// The bounds of the routes whose times are compared, in milliseconds.
    pub(super) bounds: BTreeMap<&'a str, f64>,
    /// The routes whose typical call has used up the plan's slowdown.
    pub(super) slower_routes: BTreeSet<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    Old,
    New,
}

/// One gauge on one route, or on all.
#[derive(Clone, Copy)]
pub(super) struct Test<'a> {
    pub(super) reference: &'a Reference<'a>,
    pub(super) gauge: Gauge,
    pub(super) route: Option<&'a str>,
}

impl Reference<'_> {
    pub(super) fn old_in<'a>(&'a self, window: &'a Window) -> &'a Side {
        self.earlier.as_ref().unwrap_or(&window.old)
    }

    /// The time after which a response is late. The plan's slowdown excuses the slow calls of a
    /// version that keeps to it. Any other is held to the bound at which `status` complains.
    pub(super) fn bound_ms(&self, route: &str, version: Version) -> Option<f64> {
        let is_excused = version == Version::New && !self.slower_routes.contains(route);
        let factor = if is_excused {
            self.plan.max_slowdown
        } else {
            1.0
        };
        Some(factor * self.bounds.get(route)?)
    }

    fn weighed(&self, comparison: Comparison, old_calls: f64) -> Comparison {
        match self.earlier {
            Some(_) => comparison.known_from(old_calls),
            None => comparison.paired_with(old_calls),
        }
    }
}

impl Gauge {
    pub(super) fn is_of_time(self) -> bool {
        matches!(self, Gauge::Slower | Gauge::Late)
    }
}

impl<'a> Test<'a> {
    /// Compares the versions in each window. The steps are the positions of the windows.
    pub(super) fn steps(&self) -> Vec<(Step, Comparison)> {
        let Reference { plan, windows, .. } = self.reference;
        if self.gauge == Gauge::Slower {
            return (0..)
                .zip(windows.iter().map(|it| self.slower(it)))
                .collect();
        }

        // A rare route has no calls in most windows, which then join the next one.
        let mut steps = Vec::new();
        let mut old = Share::default();
        let mut new = Share::default();
        for (position, window) in windows.iter().enumerate() {
            new.add(self.of_new(window));
            if self.reference.earlier.is_some() {
                old = Share::default();
            }
            old.add(self.old_around(position));

            if old.all > 0.0 && new.all > 0.0 {
                let comparison = Comparison::new(new, old.rate(), plan.max_errors / 100.0);
                steps.push((
                    position as Step,
                    self.reference.weighed(comparison, old.all),
                ));
                (old, new) = Default::default();
            }
        }
        steps
    }

    pub(super) fn of_new(&self, window: &Window) -> Share {
        self.count(&window.new, Version::New)
    }

    pub(super) fn of_reference(&self, window: &Window) -> Share {
        self.of_old(self.reference.old_in(window))
    }

    pub(super) fn of_old(&self, old: &Side) -> Share {
        let mut share = self.count(old, Version::Old);

        // The old version has more calls, so more of its rows overflow and lose their route.
        if self.route.is_some() && !self.gauge.is_of_time() {
            let unnamed = old
                .bad
                .iter()
                .filter(|it| it.route.is_empty() && self.is_bad(it));
            let unnamed: f64 = unnamed.map(|row| row.calls).sum();
            share.add(Share::new(unnamed, unnamed));
        }
        share
    }

    /// The reports of two servers about the same moment may be in neighboring windows, so the worst
    /// of those counts.
    fn old_around(&self, position: usize) -> Share {
        let Reference {
            source, windows, ..
        } = self.reference;
        let reach = usize::from(*source == Source::Servers);
        let around = windows.iter().take(position + reach + 1);
        let around = around.skip(position.saturating_sub(reach));

        let own = self.of_reference(windows[position]);
        let worse = around
            .map(|it| self.of_reference(it))
            .filter(|it| it.rate() > own.rate());
        worse
            .max_by(|one, other| one.rate().total_cmp(&other.rate()))
            .unwrap_or(own)
    }

    fn count(&self, side: &Side, version: Version) -> Share {
        if self.gauge.is_of_time() {
            let mut late = Share::default();
            for (route, times) in self.timed(side) {
                if let Some(bound_ms) = self.reference.bound_ms(route, version) {
                    late.add(Share::new(times.above(bound_ms), times.calls()));
                }
            }
            return late;
        }

        let rows = side.bad.iter().filter(|row| self.has_route(&row.route));
        let bad = rows.clone().filter(|row| self.is_bad(row));
        let all = match self.route {
            None => side.calls.all,
            Some(route) => {
                let successes = side.routes.get(route).map_or(0.0, Histogram::calls);
                successes + rows.map(|row| row.calls).sum::<f64>()
            }
        };
        Share::new(bad.map(|row| row.calls).sum::<f64>(), all)
    }

    /// Each route is compared with itself. So a version is not slower for doing what the old one
    /// refused at once.
    fn slower(&self, window: &Window) -> Comparison {
        let mut sum = Comparison::default();
        for (old, new) in self.paired_times(window) {
            let median_ms = old.quantile(0.5).unwrap_or_default();
            let limit_ms = self.reference.plan.max_slowdown * (median_ms + FLOOR_MS) - FLOOR_MS;
            let slower = Comparison::at_most(Share::new(new.above(limit_ms), new.calls()), 0.5);
            sum.add(self.reference.weighed(slower, old.calls()));
        }
        sum
    }

    /// The times of the old and the new version, on each route that both have served.
    pub(super) fn paired_times<'w>(
        &'w self,
        window: &'w Window,
    ) -> impl Iterator<Item = (&'w Histogram, &'w Histogram)> {
        let old = self.reference.old_in(window);
        self.timed(&window.new)
            .filter_map(|(route, new)| Some((old.routes.get(route)?, new)))
    }

    fn timed<'s>(&'s self, side: &'s Side) -> impl Iterator<Item = (&'s str, &'s Histogram)> {
        let changed = &self.reference.evidence.changed;
        let routes = side.routes.iter();
        routes
            .filter(|(route, _)| self.has_route(route) && !changed.contains(route))
            .map(|(route, times)| (route.as_str(), times))
    }

    pub(super) fn has_route(&self, route: &str) -> bool {
        self.route.is_none_or(|it| it == route)
    }

    pub(super) fn is_bad(&self, row: &BadCalls) -> bool {
        self.gauge == Gauge::FailedOrDoubtful || !row.is_doubtful
    }
}
