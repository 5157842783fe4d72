//! Sums of calls, and the figures that a report shows of them.
//!
//! All numbers of calls of a service are from one span of the history. The last summaries add only
//! what is a state: processes, ejections, open connections, and calls that wait.

use std::collections::{BTreeMap, BTreeSet};

use callboard_proto::api::traffic::{EjectionCause, ServiceCalls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::counts::Counts;
use super::episode::Moment;
use super::instance::{Instance, failing_routes};
use super::problem::InstanceCalls;
use super::rows::{OUTSIDE, shown_name};
use super::series::{Recent, Span};
use super::tally::Tally;
use super::volume::Amounts;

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

/// Attempts at an endpoint. Each retry is one more.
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

/// A row of the last summary of a process.
#[derive(Clone, Copy)]
pub(super) struct LastRow<'a> {
    pub(super) caller: &'a str,
    pub(super) calls: &'a ServiceCalls,
    pub(super) period_s: f64,
    /// The time since the summary, in which the process is taken to have gone on as before. None if
    /// it has ended.
    pub(super) unreported_s: Option<f64>,
    /// One for the row of a caller, and zero for that of a server.
    pub(super) processes: usize,
}

/// The calls to a service, of one caller or of all.
#[derive(Default)]
pub(super) struct Sum<'a> {
    pub(super) recent: Recent,
    /// For one second.
    pub(super) rates: Amounts,

    processes: usize,
    pub(super) ejected: BTreeSet<(&'a str, &'a str)>,
    /// None unless there are raw connections.
    open: Option<u64>,
    /// The calls a second that have begun in a summary in which none has ended.
    waiting_rate: f64,
    /// Whether a last summary has calls that have ended.
    has_outcome: bool,
}

impl<'a> Sum<'a> {
    /// `length_s` is the time that the rates cover.
    pub(super) fn add(&mut self, row: &LastRow<'a>, length_s: f64) {
        let calls = row.calls;
        self.processes += row.processes;
        if calls.connections.is_some() {
            self.open.get_or_insert(0);
        }
        let Some(unreported_s) = row.unreported_s else {
            return;
        };

        let part = unreported_s.min(length_s) / row.period_s;
        self.rates.add(Amounts::of(calls), part / length_s);
        if calls.waiting {
            self.waiting_rate += calls.calls as f64 / row.period_s;
        } else {
            self.has_outcome |=
                Counts::new(calls.calls, calls.errors, calls.unanswered).calls() > 0;
        }

        let ejected = calls.endpoints.iter().filter(|at| at.ejected.is_some());
        self.ejected
            .extend(ejected.map(|at| (at.id.as_str(), at.node.as_str())));
        if let (Some(open), Some(connections)) = (&mut self.open, calls.connections) {
            *open = open.saturating_add(connections.open);
        }
    }

    /// Whether calls begin, but none has ended.
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting_rate > 0.0 && !self.has_outcome
    }

    /// Calls a second.
    pub(super) fn rate(&self) -> f64 {
        if self.is_waiting() {
            self.waiting_rate
        } else if self.recent.tally.calls > 0.0 {
            self.rates.calls
        } else {
            0.0
        }
    }

    /// The figures of one caller, or of all without one.
    pub(super) fn figures(&self, caller: Option<&str>, service: &str) -> Figures {
        // Beside calls that hang, earlier ones would look current.
        let none = Recent::default();
        let recent = if self.is_waiting() {
            &none
        } else {
            &self.recent
        };
        Figures {
            caller: caller.map_or("", shown_name).to_owned(),
            outside: caller == Some(OUTSIDE),
            service: service.to_owned(),
            processes: self.processes,
            rate: rounded(self.rate()),
            error_share: recent.share(recent.tally.failed),
            unanswered_share: recent.share(recent.tally.unanswered),
            rejected_share: recent.share(recent.tally.rejected),
            waiting: self.is_waiting(),
            p50_ms: recent.quantile_ms(0.5),
            p99_ms: recent.quantile_ms(0.99),
            ejected: self.ejected.len(),
            connections: self.open.map(|open| ConnectionFigures {
                open,
                sent_rate: self.rates.sent.ceil(),
                received_rate: self.rates.received.ceil(),
            }),
        }
    }
}

/// What all callers know of an instance.
#[derive(Default)]
pub(super) struct EndpointSum<'a> {
    pub(super) callers: Vec<&'a Instance>,
    /// The number of processes, by caller and cause.
    pub(super) ejections: BTreeMap<(&'a str, EjectionCause), usize>,
}

impl<'a> EndpointSum<'a> {
    fn recent(&self, span: &Span) -> Recent {
        let mut recent = Recent::default();
        for instance in &self.callers {
            recent.add_series(&instance.series, span);
        }
        recent
    }

    pub(super) fn is_troubled(&self, span: &Span) -> bool {
        !self.ejections.is_empty() || self.recent(span).tally.failed > 0.0
    }

    /// Its ejections, without those as an outlier while it serves most calls, which may be chance.
    fn telling_ejections(&self) -> BTreeSet<(&'a str, EjectionCause)> {
        let newest = self.callers.iter().map(|it| it.series.last()).max();
        let last = newest.map_or_else(Tally::default, |step| self.recent(&(step..=step)).tally);
        let fails = 2.0 * last.failed >= last.calls;

        let all = self.ejections.keys().copied();
        all.filter(|(_, cause)| fails || *cause != EjectionCause::Outlier)
            .collect()
    }

    /// What a problem needs to know about its attempts in a span.
    pub(super) fn calls(
        &self,
        (id, node): (&'a str, &'a str),
        span: &Span,
        now: Moment,
    ) -> InstanceCalls<'a> {
        let tally = self.recent(span).tally;
        let last_failure = self.callers.iter().filter_map(|it| it.failures.last());
        let of_causes = match last_failure.max() {
            Some(step) if tally.failed == 0.0 => step..=step,
            _ => span.clone(),
        };
        let causes = self.callers.iter();
        let causes = causes.flat_map(|it| it.failures.within(of_causes.clone()));

        InstanceCalls {
            id,
            node,
            counts: tally.counts(),
            late: tally.late as u64,
            causes: causes.collect(),
            routes: failing_routes(&self.callers, now),
            ejections: self.telling_ejections(),
        }
    }

    /// Each call of the span stands for `rate_per_call` calls a second.
    pub(super) fn figures(
        &self,
        (id, node): (&str, &str),
        span: &Span,
        rate_per_call: f64,
        waiting: bool,
    ) -> EndpointFigures {
        let ejections = self.ejections.iter();
        let ejections = ejections.map(|(&(caller, cause), &processes)| Ejection {
            caller: caller.to_owned(),
            cause,
            processes,
        });

        let recent = self.recent(span);
        let tally = &recent.tally;
        EndpointFigures {
            id: id.to_owned(),
            node: node.to_owned(),
            rate: rounded(f64::from(tally.calls) * rate_per_call),
            error_share: recent.share(tally.failed),
            unanswered_share: recent.share(tally.unanswered),
            waiting,
            latency_ms: (tally.timed > 0.0).then(|| rounded((tally.total_ms / tally.timed).into())),
            ejections: ejections.collect(),
        }
    }
}

/// Keeps the JSON short.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 1e5).round() / 1e5
}
