//! Adds summaries up to rates and percentiles, as far as a reader may see them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use callboard_proto::acl::Resource;
use callboard_proto::api::traffic::{
    BOUNDS_US, EjectionCause, EndpointCalls, FailureCount, INTERVAL_MS, ServiceCalls,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::counts::{Counts, LastCalls, SAMPLE};
use super::problem::{CallProblem, InstanceCalls, has_failures, judge};
use super::table::{PAIRS_MAX, TrafficTable};

/// The maximum number of services in a report.
const SERVICE_ROWS_MAX: usize = 10_000;
/// The maximum number of endpoints of a service in a report.
const ENDPOINT_ROWS_MAX: usize = 10_000;
/// The maximum number of problems in a report.
const PROBLEMS_MAX: usize = 1_000;

/// The calls in the last summary of each process.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficReport {
    /// The calls to each service, of all callers together.
    pub services: Vec<Figures>,
    /// The calls of each caller to each service. A pair stays for five minutes after its last
    /// call.
    pub edges: Vec<Figures>,
    /// The calls to each endpoint; only if a service was named.
    pub endpoints: Vec<EndpointFigures>,
    /// The services that need attention, the critical ones first. Missing if the leader's release
    /// does not judge calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<CallProblem>>,
    /// Whether calls are missing, because a summary, the leader's table or this report was full.
    pub incomplete: bool,
}

/// Calls to a service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "TrafficFigures")]
pub struct Figures {
    /// The caller; missing for all callers together.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub caller: String,
    /// The called service.
    pub service: String,
    /// The processes that made calls.
    pub(crate) processes: usize,
    /// Calls a second.
    pub rate: f64,
    /// The share of the calls that failed or got no response, in 0..=1. The success rate is 1
    /// minus this.
    pub error_share: f64,
    /// The share of the calls that timed out or were cancelled; part of `ErrorShare`.
    #[serde(default)]
    pub unanswered_share: f64,
    /// The median time to the response headers, in milliseconds; null if no call was timed.
    pub p50_ms: Option<f64>,
    /// The 99th percentile.
    pub p99_ms: Option<f64>,
    /// The endpoints that at least one process has ejected.
    pub ejected: usize,
}

/// Calls to an endpoint.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointFigures {
    /// The ID of the instance.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node.
    pub node: String,
    /// Calls a second.
    pub rate: f64,
    /// The share of the calls that failed or got no response, in 0..=1. The success rate is 1
    /// minus this.
    pub error_share: f64,
    /// The share of the calls that timed out or were cancelled; part of `ErrorShare`.
    #[serde(default)]
    pub unanswered_share: f64,
    /// The callers that have ejected the endpoint, with the causes.
    pub ejections: Vec<Ejection>,
}

/// Processes of a caller that have ejected an endpoint for one cause.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Ejection {
    /// The caller.
    pub caller: String,
    /// The cause.
    pub cause: EjectionCause,
    /// The number of processes.
    pub(crate) processes: usize,
}

/// Which calls a report is about.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection<'a> {
    /// Only the calls that this service makes.
    pub caller: Option<&'a str>,
    /// Only the calls to this service.
    pub service: Option<&'a str>,
}

impl TrafficReport {
    /// The calls a second to all services, and the share of them that did not succeed.
    pub fn total(&self) -> (f64, f64) {
        let rate = self.services.iter().fold(0.0, |sum, row| sum + row.rate);
        let failed = self
            .services
            .iter()
            .fold(0.0, |sum, row| sum + row.rate * row.error_share);
        (rate, if rate > 0.0 { failed / rate } else { 0.0 })
    }

    /// Judges the report on one service by its rates, for a leader whose release does not judge
    /// calls.
    pub fn estimated_problem(&self) -> Option<CallProblem> {
        let counts = |rate: f64, error_share: f64| {
            let calls = rate * f64::from(INTERVAL_MS) / 1000.0;
            Counts::new(
                calls.round() as u64,
                (calls * error_share).round() as u64,
                0,
            )
        };
        let instances = self.endpoints.iter().map(|row| InstanceCalls {
            id: &row.id,
            node: &row.node,
            counts: counts(row.rate, row.error_share),
            ejections: row
                .ejections
                .iter()
                .map(|by| (by.caller.as_str(), by.cause))
                .collect(),
        });
        let all = self.services.first()?;
        judge(
            &all.service,
            counts(all.rate, all.error_share),
            &instances.collect::<Vec<_>>(),
            |_| true,
        )
    }
}

/// Makes a report of the calls whose caller and service are both readable.
///
/// `is_out_of_use` tells by node and ID whether the registry keeps callers from an instance. Its
/// ejection is no problem: it lasts only because the instance gets no call that could end it.
pub fn report(
    table: &TrafficTable,
    selection: Selection<'_>,
    now: Instant,
    may_read: impl Fn(Resource, &str) -> bool,
    is_out_of_use: impl Fn(&str, &str) -> bool,
) -> TrafficReport {
    let is = |wanted: Option<&str>, name: &str| {
        wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name))
    };
    let is_shown = |caller: &str, service: &str| {
        let is_selected = is(selection.caller, caller) && is(selection.service, service);
        is_selected && may_read(Resource::Service, caller) && may_read(Resource::Service, service)
    };
    let may_read_node = |node: &str| may_read(Resource::Node, node);
    let mut services: BTreeMap<&str, ServiceSum<'_>> = BTreeMap::new();
    let mut edges: BTreeMap<(&str, &str), Sum<'_>> = BTreeMap::new();
    let mut report = TrafficReport {
        incomplete: table.full.is_some(),
        ..TrafficReport::default()
    };
    let mut shown = Vec::new();
    for summary in table.summaries.values().map(|stored| &stored.summary) {
        report.incomplete |= summary.omitted > 0 && is(selection.caller, &summary.caller);
        let selected = summary
            .services
            .iter()
            .filter(|calls| is_shown(&summary.caller, &calls.service));
        shown.extend(selected.map(|calls| (summary, calls)));
    }
    // Rows are given out in this order until the report is full.
    shown.sort_by_cached_key(|(_, calls)| {
        Reverse((
            calls.errors.saturating_add(calls.unanswered),
            calls.endpoints.iter().any(is_troubled),
            calls.calls,
        ))
    });
    for (summary, calls) in shown {
        let caller = summary.caller.as_str();
        let seconds = f64::from(summary.period_ms) / 1000.0;
        let Some(service) = row(
            &mut services,
            &calls.service,
            SERVICE_ROWS_MAX,
            &mut report.incomplete,
        ) else {
            continue;
        };
        service.all.add(calls, seconds);
        service.failures.extend(&calls.failures);
        service.listed.push((caller, seconds, &calls.endpoints));
        if let Some(edge) = row(
            &mut edges,
            (caller, &calls.service),
            PAIRS_MAX,
            &mut report.incomplete,
        ) {
            edge.add(calls, seconds);
        }
    }
    for ((caller, name), pair) in table
        .pairs
        .iter()
        .filter(|((caller, service), _)| is_shown(caller, service))
    {
        let Some(service) = row(
            &mut services,
            name,
            SERVICE_ROWS_MAX,
            &mut report.incomplete,
        ) else {
            continue;
        };
        service.last.push(&pair.last);
        service.earlier_failures.extend(&pair.failure);
        row(
            &mut edges,
            (caller, name),
            PAIRS_MAX,
            &mut report.incomplete,
        );
    }
    report.edges = edges
        .iter()
        .map(|((caller, service), sum)| sum.figures(caller, service))
        .collect();

    add_services(
        &mut report,
        &services,
        selection,
        now,
        &may_read_node,
        is_out_of_use,
    );
    report
}

/// Adds the figures and the problems of each service to a report. A selected service also gets the
/// figures of its instances.
fn add_services(
    report: &mut TrafficReport,
    services: &BTreeMap<&str, ServiceSum<'_>>,
    selection: Selection<'_>,
    now: Instant,
    may_read_node: &impl Fn(&str) -> bool,
    is_out_of_use: impl Fn(&str, &str) -> bool,
) {
    let mut problems = Vec::new();
    for (name, service) in services {
        report.services.push(service.all.figures("", name));
        let sample = service.sample(now);
        if selection.service.is_none() && !has_failures(sample) && service.all.ejected.is_empty() {
            continue;
        }
        let endpoints = service.endpoints(&mut report.incomplete);
        if selection.service.is_some() {
            let readable = endpoints
                .iter()
                .filter(|((_, node), _)| may_read_node(node));
            report
                .endpoints
                .extend(readable.map(|((id, node), sum)| sum.figures(id, node)));
        }
        let instances = endpoints.iter().map(|(&(id, node), sum)| {
            let ejections = sum
                .ejections
                .keys()
                .filter(|_| !is_out_of_use(node, id))
                .copied()
                .collect();
            InstanceCalls {
                id,
                node,
                counts: sum.rates.counts,
                ejections,
            }
        });
        let problem = judge(name, sample, &instances.collect::<Vec<_>>(), may_read_node);
        problems.extend(problem.map(|problem| CallProblem {
            causes: service.causes(),
            ..problem
        }));
    }

    problems.sort_by_key(|problem| !problem.critical);
    report.incomplete |= problems.len() > PROBLEMS_MAX;
    problems.truncate(PROBLEMS_MAX);
    report.problems = Some(problems);
}

/// The row of a key. A new one is added unless there are `max` rows; then the report is incomplete.
fn row<'r, K: Ord, V: Default>(
    rows: &'r mut BTreeMap<K, V>,
    key: K,
    max: usize,
    incomplete: &mut bool,
) -> Option<&'r mut V> {
    let row = if rows.len() < max {
        Some(rows.entry(key).or_default())
    } else {
        rows.get_mut(&key)
    };
    *incomplete |= row.is_none();
    row
}

fn is_troubled(endpoint: &EndpointCalls) -> bool {
    endpoint.ejected.is_some() || endpoint.errors > 0 || endpoint.unanswered > 0
}

/// Calls a second by outcome, and their numbers.
#[derive(Default)]
struct Rates {
    calls: f64,
    failed: f64,
    unanswered: f64,
    counts: Counts,
}

impl Rates {
    fn add(&mut self, calls: u64, errors: u64, unanswered: u64, seconds: f64) {
        let counts = Counts::new(calls, errors, unanswered);
        self.calls += calls as f64 / seconds;
        self.failed += counts.failed as f64 / seconds;
        self.unanswered += unanswered as f64 / seconds;
        self.counts.add(counts);
    }

    /// A call may begin in one summary and fail in the next, so there can be more failures than
    /// calls.
    fn share(&self, part: f64) -> f64 {
        if part > 0.0 {
            rounded(part / self.calls.max(self.failed))
        } else {
            0.0
        }
    }
}

/// The calls of all callers to a service.
#[derive(Default)]
struct ServiceSum<'a> {
    all: Sum<'a>,
    last: Vec<&'a LastCalls>,
    failures: Vec<&'a FailureCount>,
    earlier_failures: Vec<&'a FailureCount>,
    /// The caller, the seconds and the endpoints of each summary. Added up only when they are
    /// needed.
    listed: Vec<(&'a str, f64, &'a [EndpointCalls])>,
}

impl<'a> ServiceSum<'a> {
    /// The calls by which the service is judged: those of the last summaries, and earlier ones if
    /// they are few.
    fn sample(&self, now: Instant) -> Counts {
        let present = self.all.rates.counts;
        if present.calls() >= SAMPLE {
            return present;
        }
        let earlier = LastCalls::sample(&self.last, now);
        if earlier.calls() > present.calls() {
            earlier
        } else {
            present
        }
    }

    /// The failures of the last summaries. If they have none, as during an ejection, the last known
    /// ones.
    fn causes(&self) -> Vec<FailureCount> {
        let mut rows = if self.failures.is_empty() {
            &self.earlier_failures
        } else {
            &self.failures
        }
        .clone();
        rows.sort_by_key(|row| Reverse(row.calls));
        let mut causes = Vec::new();
        for row in rows {
            row.clone().add_to(&mut causes);
        }
        causes.sort_by_key(|row| Reverse(row.calls));
        causes
    }

    /// By ID and node. If there are too many, those that fail or are ejected are kept.
    fn endpoints(&self, incomplete: &mut bool) -> BTreeMap<(&'a str, &'a str), EndpointSum<'a>> {
        let mut sums: BTreeMap<_, EndpointSum<'a>> = BTreeMap::new();
        let key = |endpoint: &'a EndpointCalls| (endpoint.id.as_str(), endpoint.node.as_str());
        for endpoint in self
            .listed
            .iter()
            .flat_map(|(_, _, endpoints)| *endpoints)
            .filter(|at| is_troubled(at))
        {
            row(&mut sums, key(endpoint), ENDPOINT_ROWS_MAX, incomplete);
        }
        for &(caller, seconds, endpoints) in &self.listed {
            for endpoint in endpoints {
                let Some(sum) = row(&mut sums, key(endpoint), ENDPOINT_ROWS_MAX, incomplete) else {
                    continue;
                };
                sum.rates.add(
                    endpoint.calls,
                    endpoint.errors,
                    endpoint.unanswered,
                    seconds,
                );
                if let Some(cause) = endpoint.ejected {
                    *sum.ejections.entry((caller, cause)).or_default() += 1;
                }
            }
        }
        sums
    }
}

#[derive(Default)]
struct Sum<'a> {
    processes: usize,
    rates: Rates,
    /// Calls a second, because the periods of summaries differ.
    durations: [f64; BOUNDS_US.len() + 1],
    ejected: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Sum<'a> {
    fn add(&mut self, calls: &'a ServiceCalls, seconds: f64) {
        self.processes += 1;
        self.rates
            .add(calls.calls, calls.errors, calls.unanswered, seconds);
        self.durations
            .iter_mut()
            .zip(calls.durations)
            .for_each(|(sum, count)| *sum += count as f64 / seconds);
        let ejected = calls
            .endpoints
            .iter()
            .filter(|endpoint| endpoint.ejected.is_some());
        self.ejected
            .extend(ejected.map(|endpoint| (endpoint.id.as_str(), endpoint.node.as_str())));
    }

    fn figures(&self, caller: &str, service: &str) -> Figures {
        Figures {
            caller: caller.to_owned(),
            service: service.to_owned(),
            processes: self.processes,
            rate: rounded(self.rates.calls),
            error_share: self.rates.share(self.rates.failed),
            unanswered_share: self.rates.share(self.rates.unanswered),
            p50_ms: self.quantile(0.5),
            p99_ms: self.quantile(0.99),
            ejected: self.ejected.len(),
        }
    }

    /// In milliseconds, interpolated within its bucket; at most the highest bound.
    fn quantile(&self, share: f64) -> Option<f64> {
        let mut rank = self.durations.iter().sum::<f64>() * share;
        let mut lower = 0.0;
        if rank <= 0.0 {
            return None;
        }
        for (count, bound) in self.durations.into_iter().zip(BOUNDS_US) {
            let upper = bound as f64 / 1000.0;
            if rank <= count {
                return Some(rounded(lower + (upper - lower) * rank / count));
            }
            rank -= count;
            lower = upper;
        }
        Some(lower)
    }
}

#[derive(Default)]
struct EndpointSum<'a> {
    rates: Rates,
    ejections: BTreeMap<(&'a str, EjectionCause), usize>,
}

impl EndpointSum<'_> {
    fn figures(&self, id: &str, node: &str) -> EndpointFigures {
        let mut ejections = Vec::new();
        for (&(caller, cause), &processes) in &self.ejections {
            ejections.push(Ejection {
                caller: caller.to_owned(),
                cause,
                processes,
            });
        }
        EndpointFigures {
            id: id.to_owned(),
            node: node.to_owned(),
            rate: rounded(self.rates.calls),
            error_share: self.rates.share(self.rates.failed),
            unanswered_share: self.rates.share(self.rates.unanswered),
            ejections,
        }
    }
}

/// Keeps the JSON short.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 1e5).round() / 1e5
}
