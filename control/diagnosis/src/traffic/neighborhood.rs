//! Reads from the history the calls that a new version of a service can harm. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use callboard_proto::ports;

use super::history::{History, Pair};
use super::rows::OUTSIDE;
use super::series::{STEP_S, Series};
use super::table::TrafficTable;
use super::tally::Tally;

/// How far callers of callers are followed. A gateway passes a wrong response on without failing.
const CALLER_HOPS: usize = 3;
/// The maximum number of flows of single routes. The routes of nearer services come first.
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
}

/// The calls to one service or one of its routes, over time.
#[derive(Debug, Clone)]
pub struct Flow {
    /// Which calls these are.
    pub name: FlowName,
    /// The last five minutes, oldest first. Each step has the time from which its reports arrived.
    pub steps: Vec<(Instant, Outcomes)>,
    /// A fading memory of the time before.
    pub earlier: Outcomes,
}

/// Numbers of calls.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outcomes {
    /// Those that have ended.
    pub calls: f64,
    /// Those that have certainly failed.
    pub failed: f64,
    /// Those with a status of 4xx.
    pub rejected: f64,
    /// Those that began in a period in which none ended. Not part of `calls`.
    pub hanging: f64,
    /// The good responses.
    pub timed: f64,
    /// The sum of the logarithms of their milliseconds.
    pub logarithms: f64,
}

impl Outcomes {
    fn of(tally: &Tally) -> Self {
        Self {
            calls: (tally.calls - tally.repeated).into(),
            failed: (tally.lost() - tally.doubtful).max(0.0).into(),
            rejected: tally.rejected.into(),
            hanging: tally.hanging.into(),
            timed: tally.timed.into(),
            logarithms: tally.logarithms.into(),
        }
    }

    /// Adds other calls.
    pub fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.failed += other.failed;
        self.rejected += other.rejected;
        self.hanging += other.hanging;
        self.timed += other.timed;
        self.logarithms += other.logarithms;
    }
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
            let mut by_route = BTreeMap::<Option<&String>, Vec<&Series>>::new();
            for pair in pairs {
                by_route.entry(None).or_default().push(&pair.total);
                for (route, series) in pair.routes.iter().filter(|(route, _)| !route.is_empty()) {
                    by_route.entry(Some(route)).or_default().push(series);
                }
            }

            // The flow of all routes comes first, and is always kept.
            let routes = routes_left.min(by_route.len() - 1);
            routes_left -= routes;
            for (route, series) in by_route.into_iter().take(1 + routes) {
                let name = FlowName {
                    relation,
                    service: called.to_owned(),
                    route: route.cloned(),
                };
                flows.push(flow(name, &series, origin));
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

fn flow(name: FlowName, series: &[&Series], origin: Instant) -> Flow {
    let mut earlier = Outcomes::default();
    for one in series {
        earlier.add(&Outcomes::of(&one.earlier.tally));
    }

    let step_length = Duration::from_secs(STEP_S.into());
    let joined = Series::joined(series.iter().copied());
    let steps = joined.steps.iter();
    Flow {
        name,
        steps: steps
            .map(|(step, tally)| (origin + step_length * *step, Outcomes::of(tally)))
            .collect(),
        earlier,
    }
}
