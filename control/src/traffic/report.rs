//! Adds summaries up to rates and percentiles, as far as a reader may see them.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::acl::Resource;
use callboard_proto::api::traffic::{BOUNDS_US, EjectionCause, ServiceCalls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::table::TrafficTable;

/// The calls in the last summary of each process.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TrafficReport {
    /// The calls to each service, of all callers together.
    pub(crate) services: Vec<Figures>,
    /// The calls of each caller to each service. A pair stays for five minutes after its last call.
    pub(crate) edges: Vec<Figures>,
    /// The calls to each endpoint; only if a service was named.
    pub(crate) endpoints: Vec<EndpointFigures>,
    /// Whether calls are missing, because a summary or the leader's table was full.
    pub(crate) incomplete: bool,
}

/// Calls to a service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "TrafficFigures")]
pub(crate) struct Figures {
    /// The caller; missing for all callers together.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) caller: String,
    /// The called service.
    pub(crate) service: String,
    /// The processes that made calls.
    pub(crate) processes: usize,
    /// Calls a second.
    pub(crate) rate: f64,
    /// The share of them that failed, in 0..=1.
    pub(crate) error_share: f64,
    /// The median time to the response headers, in milliseconds; null if no call was timed.
    pub(crate) p50_ms: Option<f64>,
    /// The 99th percentile.
    pub(crate) p99_ms: Option<f64>,
    /// The endpoints that at least one process has ejected.
    pub(crate) ejected: usize,
}

/// Calls to an endpoint.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct EndpointFigures {
    /// The ID of the instance.
    #[serde(rename = "ID")]
    pub(crate) id: String,
    /// Its node.
    pub(crate) node: String,
    /// Calls a second.
    pub(crate) rate: f64,
    /// The share of them that failed, in 0..=1.
    pub(crate) error_share: f64,
    /// Who has ejected it, and why.
    pub(crate) ejections: Vec<Ejection>,
}

/// Processes of a caller that have ejected an endpoint for one cause.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Ejection {
    /// The caller.
    pub(crate) caller: String,
    /// The cause.
    pub(crate) cause: EjectionCause,
    /// The number of processes.
    pub(crate) processes: usize,
}

/// Which calls a report is about.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Selection<'a> {
    pub(crate) caller: Option<&'a str>,
    pub(crate) service: Option<&'a str>,
}

/// Makes a report of the calls whose caller and service are both readable.
pub(crate) fn report(
    table: &TrafficTable,
    selection: Selection<'_>,
    may_read: impl Fn(Resource, &str) -> bool,
) -> TrafficReport {
    let is = |wanted: Option<&str>, name: &str| wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name));
    let is_shown = |caller: &str, service: &str| {
        let is_selected = is(selection.caller, caller) && is(selection.service, service);
        is_selected && may_read(Resource::Service, caller) && may_read(Resource::Service, service)
    };
    // The empty caller stands for all.
    let mut sums: BTreeMap<(&str, &str), Sum<'_>> = BTreeMap::new();
    let mut endpoints: BTreeMap<(&str, &str), EndpointSum<'_>> = BTreeMap::new();
    let mut incomplete = table.full.is_some();
    for (caller, service) in table.pairs.keys().filter(|(caller, service)| is_shown(caller, service)) {
        sums.entry((caller, service)).or_default();
        sums.entry(("", service)).or_default();
    }
    for summary in table.summaries.values().map(|stored| &stored.summary) {
        let (caller, seconds) = (summary.caller.as_str(), f64::from(summary.period_ms) / 1000.0);
        incomplete |= summary.omitted > 0 && is(selection.caller, caller);
        for calls in summary.services.iter().filter(|calls| is_shown(caller, &calls.service)) {
            sums.entry((caller, &calls.service)).or_default().add(calls, seconds);
            sums.entry(("", &calls.service)).or_default().add(calls, seconds);
            let listed = if selection.service.is_some() { &calls.endpoints[..] } else { &[] };
            for endpoint in listed.iter().filter(|endpoint| may_read(Resource::Node, &endpoint.node)) {
                let sum = endpoints.entry((&endpoint.id, &endpoint.node)).or_default();
                sum.rates.add(endpoint.calls, endpoint.errors, seconds);
                if let Some(cause) = endpoint.ejected {
                    *sum.ejections.entry((caller, cause)).or_default() += 1;
                }
            }
        }
    }
    let figures = sums.iter().map(|((caller, service), sum)| sum.figures(caller, service));
    let (services, edges) = figures.partition(|figures| figures.caller.is_empty());
    let endpoints = endpoints.iter().map(|((id, node), sum)| sum.figures(id, node)).collect();
    TrafficReport { services, edges, endpoints, incomplete }
}

/// Calls and errors a second.
#[derive(Default)]
struct Rates {
    calls: f64,
    errors: f64,
}

impl Rates {
    fn add(&mut self, calls: u64, errors: u64, seconds: f64) {
        self.calls += calls as f64 / seconds;
        self.errors += errors as f64 / seconds;
    }

    /// A call may begin in one summary and fail in the next, so there can be more errors than calls.
    fn error_share(&self) -> f64 {
        if self.errors > 0.0 { rounded(self.errors / self.calls.max(self.errors)) } else { 0.0 }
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
        self.rates.add(calls.calls, calls.errors, seconds);
        self.durations.iter_mut().zip(calls.durations).for_each(|(sum, count)| *sum += count as f64 / seconds);
        let ejected = calls.endpoints.iter().filter(|endpoint| endpoint.ejected.is_some());
        self.ejected.extend(ejected.map(|endpoint| (endpoint.id.as_str(), endpoint.node.as_str())));
    }

    fn figures(&self, caller: &str, service: &str) -> Figures {
        Figures {
            caller: caller.to_owned(),
            service: service.to_owned(),
            processes: self.processes,
            rate: rounded(self.rates.calls),
            error_share: self.rates.error_share(),
            p50_ms: self.quantile(0.5),
            p99_ms: self.quantile(0.99),
            ejected: self.ejected.len(),
        }
    }

    /// In milliseconds, interpolated within its bucket; at most the highest bound.
    fn quantile(&self, share: f64) -> Option<f64> {
        let (mut rank, mut lower) = (self.durations.iter().sum::<f64>() * share, 0.0);
        if rank <= 0.0 {
            return None;
        }
        for (count, bound) in self.durations.into_iter().zip(BOUNDS_US) {
            let upper = bound as f64 / 1000.0;
            if rank <= count {
                return Some(rounded(lower + (upper - lower) * rank / count));
            }
            (rank, lower) = (rank - count, upper);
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
            ejections.push(Ejection { caller: caller.to_owned(), cause, processes });
        }
        let (rate, error_share) = (rounded(self.rates.calls), self.rates.error_share());
        EndpointFigures { id: id.to_owned(), node: node.to_owned(), rate, error_share, ejections }
    }
}

/// Keeps the JSON short.
fn rounded(number: f64) -> f64 {
    (number * 1e5).round() / 1e5
}
