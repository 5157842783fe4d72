//! The calls of one caller to one service: in all, by route and by instance. Each row of a summary
//! is judged here, as it arrives, by what is usual for its routes.

use std::collections::BTreeMap;

use callboard_proto::api::traffic::{Connections, INTERVAL_MS, RouteCalls, ServiceCalls};
use callboard_proto::good_calls::{
    Comparison, Histogram, LIKELY, Outcomes, Share, USUAL_CALLS, Usual,
};

use super::causes::Causes;
use super::counts::Counts;
use super::instance::{Instance, Peers, counts_of};
use super::series::{STEP_S, Series, Span, Step};
use super::tally::Tally;
use super::volume::Volume;

/// The maximum number of routes of a pair. The last quarter is left for routes that fail.
const ROUTES_MAX: usize = 48;

#[derive(Debug, Clone, Default)]
pub(super) struct Pair {
    pub(super) total: Series,
    /// The empty route has the calls of all that found no room, and those without a route.
    pub(super) routes: BTreeMap<String, Route>,
    pub(super) volume: Volume,
    /// By ID and node.
    pub(super) instances: BTreeMap<(String, String), Instance>,
    /// The causes of failed calls, and those of the failed attempts that were retried.
    pub(super) failures: Causes,
    pub(super) retried: Causes,
    /// Those of all bad attempts, with the statuses that turn a call away.
    pub(super) bad_calls: Causes,
    /// The step of its first report.
    pub(super) first: Step,
    /// Whether a reporter may read the service. Otherwise it cannot have reached it.
    pub(super) is_credible: bool,
    /// Whether the caller is an edge or `(outside)`, whose calls any stranger can make.
    pub(super) is_public: bool,
    /// Whether it has calls with routes, which raw connections lack.
    pub(super) has_requests: bool,
    pub(super) has_connections: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Route {
    pub(super) series: Series,
    usual: Usual,
}

/// Whether a route has a segment other than `*`. Scanners and rare paths end up in the others.
pub(super) fn is_named_route(route: &str) -> bool {
    route.split('/').skip(1).any(|segment| segment != "*")
}

impl Pair {
    /// Adds a row of a summary. Without `has_room`, it takes no new routes and instances.
    pub(super) fn add(&mut self, step: Step, calls: &ServiceCalls, has_room: bool) {
        let mut total = Tally::default();
        if calls.waiting {
            total.hanging = if self.is_quick() {
                calls.calls as f32
            } else {
                0.0
            };
            total.wanted = total.hanging;
        } else {
            total = self.add_routes(step, calls, has_room);
        }

        total.retried = calls.retried.iter().map(|row| row.calls as f32).sum();
        self.has_connections |= calls.connections.is_some();

        let histogram = self.total.add_timed(step, &total);
        if calls.routes.iter().all(|row| row.latencies.is_empty()) {
            histogram.add_row(&[], &calls.durations);
        } else {
            for row in &calls.routes {
                histogram.add_row(&row.latencies, &row.durations);
            }
        }

        self.add_instances(step, calls, has_room);
        for row in &calls.failures {
            self.failures.add(step, row.clone());
        }
        for row in &calls.retried {
            self.retried.add(step, row.clone());
        }
        for row in calls.endpoints.iter().flat_map(|at| &at.bad_calls) {
            self.bad_calls.add(step, row.clone());
        }
    }

    /// Returns the sum of the routes, with the figures of the row itself.
    fn add_routes(&mut self, step: Step, calls: &ServiceCalls, has_room: bool) -> Tally {
        let mut total = Tally::default();
        self.has_requests |= !calls.routes.is_empty();
        for row in &calls.routes {
            let rows_max = if row.errors > 0 || row.unanswered > 0 {
                ROUTES_MAX
            } else {
                ROUTES_MAX / 4 * 3
            };
            let is_kept =
                self.routes.contains_key(&row.route) || has_room && self.routes.len() < rows_max;
            let name = if is_kept { row.route.as_str() } else { "" };
            let route = self.routes.entry(name.to_owned()).or_default();
            total.add(&route.add(name, step, row, calls));
        }

        // Raw connections have no rows of routes, and neither have the calls of an own client.
        let row = without_route(calls);
        if row.calls > 0 || row.errors > 0 || row.unanswered > 0 || calls.connections.is_some() {
            let route = self.routes.entry(String::new()).or_default();
            total.add(&route.add("", step, &row, calls));
        }

        // A service that checks passwords forbids many calls, but not all of a caller in order.
        if !self.is_public && !self.has_worked() {
            let forbidden = calls.routes.iter().map(|row| row.forbidden as f32);
            total.unproven += forbidden.sum::<f32>();
        }

        let counted = Tally::of_counts(Counts::new(calls.calls, calls.errors, calls.unanswered));
        Tally {
            calls: counted.calls,
            failed: counted.failed,
            unanswered: counted.unanswered,
            ..total
        }
    }

    fn add_instances(&mut self, step: Step, calls: &ServiceCalls, has_room: bool) {
        let bound_ms = self.bound_ms().unwrap_or(f64::MAX);
        let peers = Peers::of(calls);
        for at in calls.endpoints.iter().filter(|_| !calls.waiting) {
            let key = (at.id.clone(), at.node.clone());
            if counts_of(at).calls() > 0 && (has_room || self.instances.contains_key(&key)) {
                let instance = self.instances.entry(key).or_default();
                instance.add(step, at, &peers, bound_ms);
            }
        }
    }

    /// The calls of a span that have loaded the service. A caller repeats those that fail at once or
    /// are redirected, and a pool opens more connections when its queries hang.
    pub(super) fn work(&self, span: &Span) -> f32 {
        let sum = self.total.sum(span);
        if self.has_connections && !self.has_requests {
            sum.timed
        } else {
            sum.calls - (sum.failed - sum.unanswered) - sum.turned_away + sum.hanging
        }
    }

    /// Whether the caller has had a good response on any route.
    pub(super) fn has_worked(&self) -> bool {
        let mut routes = self.routes.values();
        routes.any(|route| route.usual.successes() > 0.0)
    }

    /// The calls of a span that were turned away on routes where that is unusual.
    pub(super) fn newly_turned_away(&self, span: &Span) -> f32 {
        let by_route = self.routes.values().map(|route| {
            let calls = route.series.sum(span);
            let present = Share::new(calls.turned_away, calls.turned_away + calls.served);
            let usual = route.usual.turned_away();
            if present.score_above(usual) >= LIKELY {
                present.excess(usual)
            } else {
                0.0
            }
        });
        by_route.sum::<f64>() as f32
    }

    /// The longest bound of its routes; none while no route has one.
    fn bound_ms(&self) -> Option<f64> {
        let times = self.routes.values().filter_map(|route| route.usual.times());
        times.map(|it| it.bound_ms).reduce(f64::max)
    }

    /// Whether its calls usually end within a period, so that none is a long poll.
    fn is_quick(&self) -> bool {
        self.bound_ms()
            .is_some_and(|ms| ms < f64::from(INTERVAL_MS))
    }

    /// Forgets the steps before `first`. Returns whether any is left.
    pub(super) fn keep_from(&mut self, first: Step) -> bool {
        self.routes.retain(|_, route| route.series.keep_from(first));
        self.instances.retain(|_, it| it.keep_from(first));
        self.volume.keep_from(first);
        for causes in [&mut self.failures, &mut self.retried, &mut self.bad_calls] {
            causes.keep_from(first);
        }
        self.total.keep_from(first)
    }

    pub(super) fn size(&self) -> usize {
        let routes = self.routes.iter().map(|(name, route)| {
            name.len() + route.series.size() + size_of::<Usual>() + route.usual.size()
        });
        let instances = self.instances.iter();
        let instances = instances.map(|((id, node), it)| id.len() + node.len() + it.size());
        let causes = [&self.failures, &self.retried, &self.bad_calls].map(Causes::size);

        size_of::<Pair>()
            + self.total.size()
            + self.volume.size()
            + routes.chain(instances).chain(causes).sum::<usize>()
    }
}

impl Route {
    /// Judges and keeps the calls of a row, and learns from them.
    fn add(&mut self, name: &str, step: Step, row: &RouteCalls, service: &ServiceCalls) -> Tally {
        if !self.series.steps.is_empty() && step > self.series.last() {
            self.usual
                .pass(f64::from((step - self.series.last()) * STEP_S));
        }
        if let Some(told) = row.usual.as_ref().filter(|_| row.route == name) {
            self.usual.adopt(told);
        }

        let raw = service.connections.filter(|_| name.is_empty());
        let calls = raw.map_or_else(|| Outcomes::of(row), raw_outcomes);
        self.usual.add(&calls);

        // The first calls of any route pass as `*`, so a few successes there prove nothing.
        let is_mixed = !name.is_empty() && !is_named_route(name);
        let has_worked = self.usual.successes() >= if is_mixed { USUAL_CALLS } else { 1.0 };

        let mut tally = match raw {
            None => Tally::of_route(row, &calls, service, &self.usual, has_worked),
            // A raw connection shows no requests. One that waits may also wait for work, as at a
            // queue. So its times raise no problem, and only lead to a cause.
            Some(_) => Tally {
                silences: self.silences(&calls),
                ..Tally::of_route(row, &Outcomes::default(), service, &self.usual, has_worked)
            },
        };
        if let Some(typical_ms) = calls.times.typical_ms().filter(|_| raw.is_some()) {
            tally.time(calls.times.calls() as f32, typical_ms as f32, &self.usual);
        }

        self.series
            .add_timed(step, &tally)
            .add_row(&row.latencies, &row.durations);
        tally
    }

    fn silences(&self, calls: &Outcomes) -> f32 {
        let is_unusual = self.usual.times().is_some_and(|it| it.late_share < 0.1);
        if is_unusual {
            calls.cancelled as f32
        } else {
            0.0
        }
    }

    /// Compares each step with the usual rates: how many calls were turned away in the place of
    /// served ones.
    pub(super) fn replaced(&self) -> Vec<(Step, Comparison)> {
        let mut before = None;
        let compared = self.series.steps.iter().map(|&(step, ref tally)| {
            let seconds = before.replace(step).map_or(1, |before| step - before) * STEP_S;
            let served = tally.served.into();
            let turned_away = tally.turned_away.into();
            (
                step,
                self.usual.replaced(served, turned_away, seconds.into()),
            )
        });
        compared.collect()
    }
}

/// The calls of a row that its routes do not have. Beside routes, a difference in the number of
/// calls only shows that some have not ended yet.
fn without_route(calls: &ServiceCalls) -> RouteCalls {
    let mut row = RouteCalls::default();
    row.errors = calls.errors;
    row.unanswered = calls.unanswered;
    for route in &calls.routes {
        row.errors = row.errors.saturating_sub(route.errors);
        row.unanswered = row.unanswered.saturating_sub(route.unanswered);
    }

    if calls.routes.is_empty() {
        row.calls = calls.calls;
    }
    row
}

/// A period without a response to waiting connections counts as one call that was given up.
fn raw_outcomes(raw: Connections) -> Outcomes {
    let mean_us = raw.waited_us.checked_div(raw.responses);
    let mean_us = mean_us.map(|us| u32::try_from(us).unwrap_or(u32::MAX));
    let is_silent = raw.received_bytes == 0 && (raw.waiting > 0 || raw.waited_us > 0);
    Outcomes {
        times: Histogram::of_typical(raw.responses as f64, mean_us),
        served: raw.responses.max(raw.received_bytes.min(1)) as f64,
        turned_away: 0.0,
        cancelled: f64::from(u8::from(is_silent)),
    }
}
