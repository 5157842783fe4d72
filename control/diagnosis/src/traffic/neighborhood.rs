//! Reads from the history the calls that a new version of a service can harm. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::good_calls::{Comparison, Share};
use callboard_proto::ports;

use super::history::History;
use super::pair::{Pair, Route, is_named_route};
use super::rows::OUTSIDE;
use super::series::{STEP_S, Series, Step};
use super::symptom::Symptom;
use super::table::TrafficTable;
use super::tally::Tally;

/// How far callers of callers are followed. A gateway passes a wrong response on without failing.
const CALLER_HOPS: usize = 3;
/// The maximum number of routes with flows of their own. Those of nearer services come first.
const ROUTE_FLOWS_MAX: usize = 1000;

/// What the calls of a flow have to do with the service, the nearest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// They go to it.
    Itself,
    /// It makes them.
    OwnCalls,
    /// They go to one of its callers.
    Caller,
    /// Others make them, to a service that it calls too.
    Dependency,
}

/// Names a flow.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlowName {
    /// What its calls have to do with the service.
    pub relation: Relation,
    /// The called service.
    pub service: String,
    /// None for all routes.
    pub route: Option<String>,
    /// Which of the calls are the bad ones.
    pub symptom: Symptom,
}

/// The calls to one service or one of its routes, over time.
#[derive(Debug, Clone)]
pub struct Flow {
    /// Which calls these are.
    pub name: FlowName,
    /// The last five minutes, oldest first.
    pub steps: Vec<FlowStep>,
}

/// The calls of a flow in one step of the history.
#[derive(Debug, Clone, Copy)]
pub struct FlowStep {
    /// The number of the step.
    pub number: Step,
    /// The time from which its reports arrived.
    pub began: Instant,
    /// The calls beside what is usual, without any tolerance.
    pub comparison: Comparison,
    /// Further failures, which do not count because their routes have never worked.
    pub uncounted: f64,
    /// The sum of the logarithms of the factors by which the responses were slower than usual.
    pub slowdown: f64,
}

impl TrafficTable {
    /// The calls to a service, to its callers and to what it calls, in all and by route.
    #[must_use]
    pub fn neighborhood(&self, service: &str) -> Vec<Flow> {
        let Some(origin) = self.history.origin else {
            return Vec::new();
        };

        let mut flows = Vec::new();
        let mut routes_left = ROUTE_FLOWS_MAX;
        for ((relation, called), pairs) in related_pairs(&self.history, service) {
            let mut by_route = BTreeMap::<&String, Vec<&Route>>::new();
            for (name, route) in pairs.iter().flat_map(|pair| &pair.routes) {
                by_route.entry(name).or_default().push(route);
            }
            let named = by_route
                .into_iter()
                .filter(|(name, _)| is_named_route(name));
            let named: Vec<_> = named.take(routes_left).collect();
            routes_left -= named.len();

            let name = |route: Option<&String>, symptom| FlowName {
                relation,
                service: called.to_owned(),
                route: route.cloned(),
                symptom,
            };
            // A version is at fault for its own calls even if they have never worked, and a service
            // that never has fails plainly. The failed calls of a stranger are no loss.
            let with_unproven = relation == Relation::OwnCalls || !self.history.has_worked(called);
            let failures = |_, calls: &Tally| failures(calls, with_unproven);
            let whole = Series::joined(pairs.iter().map(|pair| &pair.total));
            flows.push(flow(name(None, Symptom::Failing), &whole, origin, failures));

            for (route, parts) in named {
                let series = Series::joined(parts.iter().map(|part| &part.series));
                let name = |symptom| name(Some(route), symptom);
                flows.push(flow(name(Symptom::Failing), &series, origin, failures));

                let replaced = replaced(&parts);
                let of_step =
                    |step, _: &Tally| (replaced.get(&step).copied().unwrap_or_default(), 0.0);
                flows.push(flow(name(Symptom::Rejected), &series, origin, of_step));

                // A version may ask for other things, which take their own time.
                if relation != Relation::OwnCalls {
                    let late = |_, calls: &Tally| (calls.compare(calls.late, 0.0), 0.0);
                    flows.push(flow(name(Symptom::Slow), &series, origin, late));
                }
            }
        }
        flows
    }
}

/// The pairs that concern a service, by their relation to it and the called service.
fn related_pairs<'a>(
    history: &'a History,
    service: &str,
) -> BTreeMap<(Relation, &'a str), Vec<&'a Pair>> {
    let folded = |name: &str| ports::split(name).0.to_ascii_lowercase();
    let service = folded(service);
    let pairs: Vec<_> = history
        .pairs
        .iter()
        .filter(|(_, pair)| pair.is_credible)
        .map(|((caller, called), pair)| (folded(caller), folded(called), called.as_str(), &**pair))
        .collect();

    let mut relations = BTreeMap::from([(&service, Relation::Itself)]);
    for _ in 0..CALLER_HOPS {
        let reached = relations.clone();
        for (caller, called, ..) in &pairs {
            if caller != OUTSIDE && reached.contains_key(called) {
                relations.entry(caller).or_insert(Relation::Caller);
            }
        }
    }
    for (_, called, ..) in pairs.iter().filter(|(caller, ..)| *caller == service) {
        relations.entry(called).or_insert(Relation::Dependency);
    }

    let mut related = BTreeMap::<_, Vec<_>>::new();
    for (caller, called, name, pair) in &pairs {
        let relation = match relations.get(called) {
            None => continue,
            Some(_) if *caller == service && *called != service => Relation::OwnCalls,
            Some(relation) => *relation,
        };
        related.entry((relation, *name)).or_default().push(*pair);
    }
    related
}

/// `compare` also returns the uncounted failures.
fn flow(
    name: FlowName,
    series: &Series,
    origin: Instant,
    compare: impl Fn(Step, &Tally) -> (Comparison, f32),
) -> Flow {
    let steps = series.steps.iter().map(|(number, calls)| {
        let (comparison, uncounted) = compare(*number, calls);
        FlowStep {
            number: *number,
            began: origin + Duration::from_secs((STEP_S * number).into()),
            comparison,
            uncounted: uncounted.into(),
            slowdown: calls.slowdown.into(),
        }
    });
    Flow {
        steps: steps.collect(),
        name,
    }
}

fn failures(calls: &Tally, with_unproven: bool) -> (Comparison, f32) {
    let unproven = if with_unproven { calls.unproven } else { 0.0 };
    let failed = calls.broken - calls.doubtful + calls.hanging;
    let share = Share::new(failed + unproven, calls.wanted + unproven);
    (Comparison::at_most(share, 0.0), calls.unproven - unproven)
}

/// Adds up [`Route::replaced`] of several callers.
fn replaced(routes: &[&Route]) -> BTreeMap<Step, Comparison> {
    let mut steps = BTreeMap::<Step, Comparison>::new();
    for (step, comparison) in routes.iter().flat_map(|route| route.replaced()) {
        steps.entry(step).or_default().add(comparison);
    }
    steps
}
