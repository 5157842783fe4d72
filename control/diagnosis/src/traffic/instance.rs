//! The attempts of one caller at each instance of a service, and the routes on which an instance
//! fails while the others do not. Pure.
//!
//! An instance that fails every write may still serve most of its calls, and callers then give it so
//! few that the route as a whole looks sound. Summaries do not count an instance's calls by route, so
//! each is taken to get the same mix of routes.

use std::collections::BTreeMap;

use callboard_proto::api::traffic::{EndpointCalls, FailureCount, ServiceCalls};
use callboard_proto::good_calls::{Comparison, Share};
use callboard_proto::text_facts::CallStatus;

use super::causes::Causes;
use super::counts::Counts;
use super::episode::{LASTING, Moment, ROUTE_TOLERANCE, present_episode};
use super::series::{PRESENT, Series, Step, TROUBLE_STEPS, newest};
use super::tally::Tally;

#[derive(Debug, Clone, Default)]
pub(super) struct Instance {
    /// Only the last steps that had calls.
    pub(super) series: Series,
    pub(super) failures: Causes,
    /// The routes on which it has failed more than a few calls.
    suspected: BTreeMap<String, BTreeMap<Step, Sides>>,
}

/// The calls to one route at an instance, and at the others.
#[derive(Debug, Clone, Copy, Default)]
struct Sides {
    own: Share,
    others: Share,
}

/// The attempts of a row of a summary at all its instances.
pub(super) struct Peers<'a> {
    calls: &'a ServiceCalls,
    attempts: f64,
    /// By route.
    failed: BTreeMap<&'a str, f64>,
    /// The number of instances with a failure.
    failing: usize,
}

impl<'a> Peers<'a> {
    pub(super) fn of(calls: &'a ServiceCalls) -> Self {
        let mut failed = BTreeMap::<_, f64>::new();
        for row in calls.endpoints.iter().flat_map(plain_failures) {
            *failed.entry(row.route.as_str()).or_default() += row.calls as f64;
        }

        let counts = || calls.endpoints.iter().map(counts_of);
        Self {
            calls,
            attempts: counts().map(|it| it.calls() as f64).sum(),
            failed,
            failing: counts().filter(|it| it.failed > 0).count(),
        }
    }

    fn sides(&self, at: &EndpointCalls, route: &str) -> Sides {
        let rows = || self.calls.routes.iter();
        let of_route = rows().find(|row| row.route == route);
        let part = of_route.map_or(0.0, |row| {
            row.calls as f64 / rows().map(|it| it.calls as f64).sum::<f64>().max(1.0)
        });

        let own_rows = plain_failures(at).filter(|row| row.route == route);
        let own_failed: f64 = own_rows.map(|row| row.calls as f64).sum();
        let own_attempts = counts_of(at).calls() as f64;
        let all_failed = self.failed.get(route).copied().unwrap_or_default();
        Sides {
            own: Share::new(own_failed, part * own_attempts),
            others: Share::new(
                all_failed - own_failed,
                part * (self.attempts - own_attempts),
            ),
        }
    }
}

pub(super) fn counts_of(at: &EndpointCalls) -> Counts {
    Counts::new(at.calls, at.errors, at.unanswered)
}

/// The bad calls of an instance without those whose status may be right.
fn plain_failures(at: &EndpointCalls) -> impl Iterator<Item = &FailureCount> {
    at.bad_calls.iter().filter(|row| !is_doubtful(row))
}

fn is_doubtful(row: &FailureCount) -> bool {
    CallStatus::of_cause(&row.cause).is_some_and(CallStatus::is_doubtful)
}

impl Instance {
    /// Adds its part of a row. `bound_ms` is the longest bound of any route.
    pub(super) fn add(&mut self, step: Step, at: &EndpointCalls, peers: &Peers<'_>, bound_ms: f64) {
        let mut tally = Tally::of_counts(counts_of(at));
        if let Some(latency_us) = at.latency_us {
            tally.timed = tally.calls;
            tally.total_ms = tally.calls * latency_us as f32 / 1000.0;
        }
        // Only the typical time of an instance is known.
        if at
            .typical_us
            .is_some_and(|us| f64::from(us) / 1000.0 > bound_ms)
        {
            tally.late = tally.calls - tally.failed;
        }

        let mut earlier = self.series.steps.iter();
        let has_trouble = earlier.any(|(_, it)| it.failed + it.late > 0.0);
        let kept = if has_trouble { TROUBLE_STEPS } else { PRESENT };
        newest(&mut self.series.steps, step, kept).add(&tally);

        self.add_causes(step, at, peers);
        self.add_routes(step, at, peers);
    }

    fn add_causes(&mut self, step: Step, at: &EndpointCalls, peers: &Peers<'_>) {
        // A summary of an own client may have causes only for the service.
        let rows = if at.bad_calls.is_empty() && peers.failing == 1 {
            &peers.calls.failures
        } else {
            &at.bad_calls
        };

        // A status such as 401 is a failure only where the caller has held it against the instance.
        let (doubtful, plain): (Vec<_>, Vec<_>) = rows.iter().partition(|row| is_doubtful(row));
        let mut left = counts_of(at).failed;
        for row in plain.into_iter().chain(doubtful) {
            let mut row = row.clone();
            row.calls = row.calls.min(left);
            left -= row.calls;
            self.failures.add(step, row);
        }
    }

    fn add_routes(&mut self, step: Step, at: &EndpointCalls, peers: &Peers<'_>) {
        for row in plain_failures(at).filter(|row| !row.route.is_empty()) {
            self.suspected.entry(row.route.clone()).or_default();
        }

        self.suspected.retain(|route, steps| {
            steps.entry(step).or_default().add(peers.sides(at, route));
            Share::sum(steps.values().map(|it| it.own)).rate() > ROUTE_TOLERANCE
        });
    }

    pub(super) fn is_suspected(&self) -> bool {
        !self.suspected.is_empty()
    }

    /// Forgets the steps before `first`. Returns whether any is left.
    pub(super) fn keep_from(&mut self, first: Step) -> bool {
        self.suspected.retain(|_, steps| {
            *steps = steps.split_off(&first);
            !steps.is_empty()
        });
        self.failures.keep_from(first);
        self.series.keep_from(first)
    }

    pub(super) fn size(&self) -> usize {
        let routes = self.suspected.iter();
        let routes = routes.map(|(name, it)| name.len() + 2 * it.len() * size_of::<Sides>());
        self.series.size() + self.failures.size() + routes.sum::<usize>()
    }
}

impl Sides {
    fn add(&mut self, other: Self) {
        self.own.add(other.own);
        self.others.add(other.others);
    }
}

/// The routes on which an instance certainly fails more calls than the others. `callers` has what
/// each caller has seen of it.
pub(super) fn failing_routes<'a>(callers: &[&'a Instance], now: Moment) -> Vec<&'a str> {
    let mut routes = BTreeMap::<&str, BTreeMap<Step, Sides>>::new();
    for (route, steps) in callers.iter().flat_map(|it| &it.suspected) {
        let joined = routes.entry(route).or_default();
        for (step, sides) in steps {
            joined.entry(*step).or_default().add(*sides);
        }
    }

    routes.retain(|_, steps| is_worse(steps, now));
    routes.into_keys().collect()
}

fn is_worse(steps: &BTreeMap<Step, Sides>, now: Moment) -> bool {
    let others = Share::sum(steps.values().map(|it| it.others));
    let compared = steps.iter().map(|(step, sides)| {
        // One step has too few calls for a reference, but shows a failure of all instances.
        let reference = others.rate().max(sides.others.rate());
        let comparison = Comparison::new(sides.own, reference, ROUTE_TOLERANCE);
        (*step, comparison.known_from(others.all))
    });
    let compared: Vec<_> = compared.collect();
    others.all > 0.0 && present_episode(&compared, LASTING, now).is_some_and(|it| it.is_certain)
}
