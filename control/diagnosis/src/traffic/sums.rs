//! Sums of rows of summaries, and the figures that a report shows of them.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::api::traffic::{EjectionCause, EndpointCalls, ServiceCalls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::counts::Counts;
use super::rows::{OUTSIDE, shown_name};
use super::series::{Recent, Series, Span};
use super::tally::Tally;

/// Calls to a service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "TrafficFigures")]
pub struct Figures {
    /// The caller, or `(outside)`; missing for all callers together.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub caller: String,
    /// Whether these are the calls of callers that have no identity in the mesh and do not report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outside: bool,
    /// The called service.
    pub service: String,
    /// The processes that made calls and reported them.
    pub(crate) processes: usize,
    /// Calls a second.
    pub rate: f64,
    /// The share of the calls that failed or got no response, in 0..=1. The success rate is 1
    /// minus this.
    pub error_share: f64,
    /// The share of the calls that timed out or were cancelled; part of `ErrorShare`.
    #[serde(default)]
    pub unanswered_share: f64,
    /// The share of the calls with a status of 4xx; not part of `ErrorShare`.
    #[serde(default)]
    pub rejected_share: f64,
    /// Whether calls begin, but none has ended. There is no success rate then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
    /// The median time to the response headers, in milliseconds; null if no call was timed.
    pub p50_ms: Option<f64>,
    /// The 99th percentile.
    pub p99_ms: Option<f64>,
    /// The endpoints that at least one process has ejected.
    pub ejected: usize,
    /// The raw connections; missing for HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connections: Option<ConnectionFigures>,
}

/// Raw connections to a service.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ConnectionFigures {
    /// The connections that are open.
    pub open: u64,
    /// Bytes a second from the callers to the service.
    pub sent_rate: f64,
    /// Bytes a second from the service to the callers.
    pub received_rate: f64,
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
    /// Whether no call to its service has ended. There is no success rate then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
    /// The mean time to a response, in milliseconds; null if none was reported.
    pub latency_ms: Option<f64>,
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

/// The figures that are read from the history.
impl Recent {
    pub(super) fn share(&self, calls: f32) -> f64 {
        rounded((f64::from(calls) / f64::from(self.tally.calls.max(1.0))).min(1.0))
    }

    pub(super) fn quantile_ms(&self, share: f64) -> Option<f64> {
        self.latencies.quantile(share).map(rounded)
    }
}

/// The calls to a service, of one caller or of all.
#[derive(Default)]
pub(super) struct Sum<'a> {
    pub(super) processes: usize,
    /// Calls a second.
    pub(super) rate: f64,
    /// Whether a row has a call that failed.
    pub(super) has_failure: bool,
    /// From the history. All else is from the last summaries.
    pub(super) recent: Recent,
    pub(super) ejected: BTreeSet<(&'a str, &'a str)>,
    connections: Option<ConnectionFigures>,
    /// Whether a row has calls that have ended.
    has_outcome: bool,
}

impl<'a> Sum<'a> {
    pub(super) fn add(&mut self, calls: &'a ServiceCalls, seconds: f64) {
        let counts = Counts::new(calls.calls, calls.errors, calls.unanswered);
        self.rate += calls.calls as f64 / seconds;
        self.has_failure |= counts.failed > 0;
        self.has_outcome |= !calls.waiting && counts.calls() > 0;

        let ejected = calls
            .endpoints
            .iter()
            .filter(|endpoint| endpoint.ejected.is_some());
        self.ejected
            .extend(ejected.map(|endpoint| (endpoint.id.as_str(), endpoint.node.as_str())));

        if let Some(connections) = calls.connections {
            let sum = self.connections.get_or_insert_default();
            sum.open = sum.open.saturating_add(connections.open);
            sum.sent_rate += (connections.sent_bytes as f64 / seconds).ceil();
            sum.received_rate += (connections.received_bytes as f64 / seconds).ceil();
        }
    }

    /// Whether calls begin, but none has ended.
    pub(super) fn is_waiting(&self) -> bool {
        self.rate > 0.0 && !self.has_outcome
    }

    /// The figures of one caller, or of all without one.
    pub(super) fn figures(&self, caller: Option<&str>, service: &str) -> Figures {
        // Without present calls, earlier ones would look current.
        let none = Recent::default();
        let recent = if self.has_outcome {
            &self.recent
        } else {
            &none
        };
        Figures {
            caller: caller.map_or("", shown_name).to_owned(),
            outside: caller == Some(OUTSIDE),
            service: service.to_owned(),
            processes: self.processes,
            rate: rounded(self.rate),
            error_share: recent.share(recent.tally.failed),
            unanswered_share: recent.share(recent.tally.unanswered),
            rejected_share: recent.share(recent.tally.rejected),
            waiting: self.is_waiting(),
            p50_ms: recent.quantile_ms(0.5),
            p99_ms: recent.quantile_ms(0.99),
            ejected: self.ejected.len(),
            connections: self.connections,
        }
    }
}

/// The calls to an instance.
#[derive(Default)]
pub(super) struct EndpointSum<'a> {
    rate: f64,
    /// From the history: the recent calls, and the last ones of each caller. All else is from the
    /// last summaries.
    pub(super) recent: Recent,
    last: Tally,
    /// The calls with a latency, and the sum of their latencies.
    timed: f64,
    total_ms: f64,
    ejections: BTreeMap<(&'a str, EjectionCause), usize>,
}

impl<'a> EndpointSum<'a> {
    pub(super) fn add(&mut self, caller: &'a str, calls: &EndpointCalls, seconds: f64) {
        self.rate += calls.calls as f64 / seconds;
        if let Some(latency_us) = calls.latency_us {
            self.timed += calls.calls as f64;
            self.total_ms += calls.calls as f64 * f64::from(latency_us) / 1000.0;
        }
        if let Some(cause) = calls.ejected {
            let ejection = (shown_name(caller), cause);
            *self.ejections.entry(ejection).or_default() += 1;
        }
    }

    pub(super) fn add_series(&mut self, series: &Series, span: &Span) {
        self.recent.add_series(series, span);
        if let Some((_, last)) = series.steps.back() {
            self.last.add(last);
        }
    }

    /// Its ejections, without those as an outlier while it serves most calls, which may be chance.
    pub(super) fn telling_ejections(&self) -> BTreeSet<(&'a str, EjectionCause)> {
        let fails = 2.0 * self.last.failed >= self.last.calls;
        let all = self.ejections.keys().copied();
        all.filter(|(_, cause)| fails || *cause != EjectionCause::Outlier)
            .collect()
    }

    pub(super) fn figures(&self, id: &str, node: &str, waiting: bool) -> EndpointFigures {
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
            rate: rounded(self.rate),
            error_share: self.recent.share(self.recent.tally.failed),
            unanswered_share: self.recent.share(self.recent.tally.unanswered),
            waiting,
            latency_ms: (self.timed > 0.0).then(|| rounded(self.total_ms / self.timed)),
            ejections,
        }
    }
}

/// Keeps the JSON short.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 1e5).round() / 1e5
}
