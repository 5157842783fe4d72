//! `PUT /v1/traffic`: what a process reports about its calls. Consul does not have it.
//!
//! A field that is added later needs a default, because processes and nodes are upgraded
//! separately.

mod containers;
mod failures;
pub mod latencies;
mod process;
mod route;

pub use containers::{CONTAINER_TEXT_MAX, CONTAINERS_MAX, ContainerHost, RefusedContainer};
pub use failures::{FAILURES_MAX, FailureCount};
pub use process::{ProcessExit, ProcessLife};
pub use route::{CallRoute, FAILURE_TEXT_MAX, route_matches};
use serde::{Deserialize, Serialize};

use crate::json::null_as_empty;

/// The time between two summaries of a process, unless the node asks for more, in milliseconds.
pub const INTERVAL_MS: u32 = 5_000;
/// The maximum number of services in a summary.
pub const SERVICES_MAX: usize = 128;
/// The maximum number of endpoints in a summary, of all its services together.
pub const ENDPOINTS_MAX: usize = 256;
/// The maximum number of routes of one service in a summary, with the row for all others.
pub const ROUTES_MAX: usize = 24;
/// The maximum number of routes in a summary, of all its services together.
pub const SUMMARY_ROUTES_MAX: usize = 128;
/// The maximum number of sampled calls in a summary, of all its services together.
pub const SAMPLES_MAX: usize = 32;
/// The maximum number of rows of `BadCalls` in a summary, of all its endpoints together.
pub const BAD_CALL_ROWS_MAX: usize = 128;
/// The maximum number of rows of `Routes` in a summary, of all its endpoints together.
pub const ENDPOINT_ROUTES_MAX: usize = 256;
/// The time without a response after which a call is overdue, in milliseconds.
pub const OVERDUE_MS: u32 = 5_000;
/// The maximum number of certificates of an edge in a summary, and that of its faults.
pub const EDGE_ROWS_MAX: usize = 8;
/// The maximum number of routes of an edge in a summary.
pub const EDGE_ROUTES_MAX: usize = 32;
/// The maximum length of a name or a fault of an edge, in bytes.
pub const EDGE_TEXT_MAX: usize = 256;
/// The upper bounds of the buckets of [`Durations`], in microseconds.
pub const BOUNDS_US: [u64; 15] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// Numbers of calls by the time to the response headers. The last bucket has those above all
/// bounds.
pub type Durations = [u64; BOUNDS_US.len() + 1];

/// The calls of one process since its last summary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct TrafficSummary {
    /// The service that makes the calls.
    pub caller: String,
    /// Tells the processes of a caller apart. A summary replaces the last one of its process.
    pub process: String,
    /// The time in which the calls were made, in milliseconds.
    pub period_ms: u32,
    /// Whether the process ends, and makes no further calls.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
    /// Whether the process divides its calls as the steps of releases say.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_releases: bool,
    /// The called services; at most 128.
    #[serde(deserialize_with = "null_as_empty")]
    pub services: Vec<ServiceCalls>,
    /// The calls that the process has served and that their callers do not report. They count
    /// towards the limits of `Services`.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub served: Vec<ServedCalls>,
    /// The number of called services and of served callers that did not fit.
    pub omitted: u32,
    /// Present if the clock of the process differs from that of its control node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<WrongClock>,
    /// Present if the process is an edge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edge: Option<EdgeState>,
    /// Present for an edge or a worker, and when an application of `run` has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub life: Option<ProcessLife>,
    /// Present if the process registers containers, and has refused some.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub containers: Option<ContainerHost>,
}

/// What the operator of an edge has to keep up. Its texts are printable ASCII.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct EdgeState {
    /// The name of the host; empty if it is unknown.
    pub host: String,
    /// The certificates in use that expire first; at most 8.
    #[serde(deserialize_with = "null_as_empty")]
    pub certificates: Vec<EdgeCertificate>,
    /// The files and the config entry that it cannot use, each with the reason; at most 8.
    #[serde(deserialize_with = "null_as_empty")]
    pub faults: Vec<String>,
    /// The requests that it has refused itself in about the last minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<EdgeRefusals>,
    /// Its first routes; at most 32.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub routes: Vec<EdgeRoute>,
    /// The number of its further routes, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routes_omitted: Option<u32>,
    /// The certificates that it could not get by ACME; at most 8.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub failed_orders: Vec<FailedOrder>,
}

/// A route of an edge.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct EdgeRoute {
    /// A host with the beginning of a path, or `:PORT` for TCP.
    pub from: String,
    /// The name of a service, or the target of a redirect.
    pub to: String,
    /// Whether it redirects.
    pub is_redirect: bool,
}

/// A certificate that an edge could not get by ACME.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct FailedOrder {
    /// The host name.
    pub name: String,
    /// The kind of the failure.
    pub cause: OrderFailure,
    /// The words of the CA, or of the system.
    pub detail: String,
    /// The time of the next attempt, in seconds since 1970.
    pub retry_at: i64,
}

/// Why a CA has issued no certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OrderFailure {
    /// The CA finds no address for the name.
    Dns,
    /// The CA cannot connect to port 80 of the name.
    Connection,
    /// Something else than these edges responds at the name.
    WrongResponse,
    /// A rate limit of the CA is reached.
    RateLimited,
    /// The CA does not respond, or has a fault of its own.
    CaAway,
    /// A CAA record of the name forbids this CA.
    Caa,
    /// The CA waits for an action of the operator, such as accepting new terms.
    ActionRequired,
    /// The CA refuses the account or its email address.
    Account,
    /// The CA does not issue certificates for this name.
    RejectedName,
    /// The CA refuses for another reason.
    #[default]
    #[serde(other)]
    Refused,
}

/// The requests that an edge has passed to no service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct EdgeRefusals {
    /// Those that no route takes.
    pub no_route: u64,
    /// Those beyond a limit of their client.
    pub over_limit: u64,
    /// The malformed ones.
    pub malformed: u64,
    /// A host without a route for which visitors keep asking, if it seems to be meant; else empty.
    pub wanted_host: String,
    /// The host of a route without requests that differs from it by a letter or two; else empty.
    pub similar_host: String,
}

/// A certificate that an edge presents to its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct EdgeCertificate {
    /// A host name for which it is presented.
    pub name: String,
    /// The beginning of its validity, in seconds since 1970.
    pub not_before: i64,
    /// The end of its validity, in seconds since 1970.
    pub not_after: i64,
}

/// The clock of a host that differs from that of a control node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct WrongClock {
    /// The name of the host; empty if it is unknown.
    pub host: String,
    /// By how many seconds it is ahead; negative if it is behind.
    pub ahead_seconds: i64,
}

/// The calls of one caller, as the instance that served them saw them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ServedCalls {
    /// The service in the caller's certificate. Missing for callers from outside the mesh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// The calls. Their service is the served one, and their only endpoint is the instance itself.
    pub calls: ServiceCalls,
}

/// The calls to one service. A call with retries counts once, with the result of its last attempt.
/// Only `Endpoints`, `Retried` and `Samples` have its other attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ServiceCalls {
    /// The service.
    pub service: String,
    /// The calls that have begun, also those that found no endpoint.
    pub calls: u64,
    /// The HTTP calls that have ended, whereas `Calls` counts those that have begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<u64>,
    /// The calls that failed: any 5xx, a server-side gRPC status, a refused or broken connection,
    /// a status that the other endpoints do not give, a refusal by an intention or a rate
    /// limit, or no endpoint.
    pub errors: u64,
    /// The calls without a response: they timed out, or their caller cancelled them. Not part of
    /// `Errors`.
    pub unanswered: u64,
    /// Timed calls by duration: up to 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500 ms, 1, 2.5, 5, 10,
    /// 30 s, and above.
    pub durations: Durations,
    /// The ejected and the most called endpoints; at most 256 in a summary.
    #[serde(deserialize_with = "null_as_empty")]
    pub endpoints: Vec<EndpointCalls>,
    /// The failed and unanswered calls by cause and route; at most 12 rows.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub failures: Vec<FailureCount>,
    /// The failed attempts that a retry has followed, in the same form.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub retried: Vec<FailureCount>,
    /// The calls by route; at most 24 rows, and 128 in a summary.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub routes: Vec<RouteCalls>,
    /// Some of the failed calls, and the slowest ones; at most 32 in a summary.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub samples: Vec<CallSample>,
    /// The raw connections, each of which is also one of `Calls` when it is opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<Connections>,
    /// Whether the requests told their servers that the caller reports them, so that the servers
    /// do not. False for raw connections.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub marked: bool,
    /// Whether all of `Calls` still wait, and no earlier call has ended in this period. Without it,
    /// a service that hangs would look successful until its calls time out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
}

/// The calls to one route of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RouteCalls {
    /// The method and the path without its values, such as `GET /users/*`. Empty for the routes
    /// that found no row.
    pub route: String,
    /// The calls that have ended.
    pub calls: u64,
    /// The calls that failed.
    pub errors: u64,
    /// The calls that timed out or were cancelled before the response.
    pub unanswered: u64,
    /// Timed calls by duration, in the buckets of the service's `Durations`.
    pub durations: Durations,
    /// The same, as pairs of a bucket and its calls. Bucket N begins at 16 × 2^(N/8) microseconds.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub latencies: Vec<(u8, u32)>,
    /// The part of `Latencies` whose responses are errors, or have a status of 4xx.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub bad_latencies: Vec<(u8, u32)>,
    /// The geometric mean of the times to a response that is no error, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub typical_us: Option<u32>,
    /// The calls with status 401 or 403. These and the next two are no `Errors`.
    #[serde(skip_serializing_if = "is_zero")]
    pub forbidden: u64,
    /// Those with status 404.
    #[serde(skip_serializing_if = "is_zero")]
    pub not_found: u64,
    /// Those with another status of 4xx.
    #[serde(skip_serializing_if = "is_zero")]
    pub invalid: u64,
    /// The calls with status 302, 303 or 307, or a permanent redirect to the same route.
    #[serde(skip_serializing_if = "is_zero")]
    pub redirected: u64,
    /// The part of `Unanswered` that the caller has cancelled.
    #[serde(skip_serializing_if = "is_zero")]
    pub cancelled: u64,
    /// What the route has usually given this process, before this period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usual: Option<UsualCalls>,
}

/// The calls to a route in about the last half hour, without failures and incidents. A new leader
/// compares with them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct UsualCalls {
    /// The time in which they were made.
    pub seconds: u64,
    /// The responses below status 400, in the buckets of the route's `Latencies`.
    #[serde(deserialize_with = "null_as_empty")]
    pub latencies: Vec<(u8, u32)>,
    /// The number of those responses, without the statuses 302, 303 and 307.
    pub served: u64,
    /// The responses with one of those statuses, or one of 4xx.
    #[serde(skip_serializing_if = "is_zero")]
    pub turned_away: u64,
    /// The calls that the caller has cancelled.
    #[serde(skip_serializing_if = "is_zero")]
    pub cancelled: u64,
}

fn add_buckets(sums: &mut Vec<(u8, u32)>, buckets: &[(u8, u32)]) {
    for &(bucket, calls) in buckets {
        match sums.iter_mut().find(|(known, _)| *known == bucket) {
            Some((_, sum)) => *sum = sum.saturating_add(calls),
            None => sums.push((bucket, calls)),
        }
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl RouteCalls {
    /// The calls that have neither failed nor got a status of 4xx.
    #[must_use]
    pub fn good(&self) -> u64 {
        let others = [
            self.errors,
            self.unanswered,
            self.forbidden,
            self.not_found,
            self.invalid,
        ];
        others.into_iter().fold(self.calls, u64::saturating_sub)
    }

    /// Adds the calls of another row, and keeps its own `Usual`.
    pub fn add(&mut self, other: &Self) {
        // This comes first, because it weighs the rows by their calls.
        self.typical_us = match (self.typical_us, other.typical_us) {
            (Some(own_us), Some(other_us)) => {
                let weight =
                    other.good() as f64 / (self.good() as f64 + other.good() as f64).max(1.0);
                Some(
                    (f64::from(own_us).powf(1.0 - weight) * f64::from(other_us).powf(weight))
                        .round() as u32,
                )
            }
            (own_us, other_us) => own_us.or(other_us),
        };
        add_buckets(&mut self.latencies, &other.latencies);
        add_buckets(&mut self.bad_latencies, &other.bad_latencies);

        self.redirected = self.redirected.saturating_add(other.redirected);
        self.cancelled = self.cancelled.saturating_add(other.cancelled);
        self.forbidden = self.forbidden.saturating_add(other.forbidden);
        self.not_found = self.not_found.saturating_add(other.not_found);
        self.invalid = self.invalid.saturating_add(other.invalid);
        self.calls = self.calls.saturating_add(other.calls);
        self.errors = self.errors.saturating_add(other.errors);
        self.unanswered = self.unanswered.saturating_add(other.unanswered);
        for (sum, calls) in self.durations.iter_mut().zip(other.durations) {
            *sum = sum.saturating_add(calls);
        }
    }
}

/// One call that failed or was slow. It has no query, header or body.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct CallSample {
    /// How long before the summary the call ended, in milliseconds.
    pub age_ms: u32,
    /// The ID of the instance. Empty if the call found none.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node.
    pub node: String,
    /// The route. Empty for a raw connection.
    pub route: String,
    /// The HTTP status of the response, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Why the call failed, in the words of `Failures`. Missing if it succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The time to the response headers or to the failure, in microseconds.
    pub duration_us: u64,
    /// The trace of the request's `traceparent`, as 32 lowercase hexadecimal digits.
    #[serde(rename = "TraceID", skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
}

/// The raw connections to a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Connections {
    /// The connections that are open at the end of the period.
    pub open: u64,
    /// The bytes from the caller to the service in this period.
    pub sent_bytes: u64,
    /// The bytes from the service to the caller in this period.
    pub received_bytes: u64,
    /// How often the service has sent bytes after its caller had, in this period.
    #[serde(skip_serializing_if = "is_zero")]
    pub responses: u64,
    /// The waits for those responses, and for those that never came, in microseconds.
    #[serde(skip_serializing_if = "is_zero")]
    pub waited_us: u64,
    /// The open connections on which the caller has sent last.
    #[serde(skip_serializing_if = "is_zero")]
    pub waiting: u64,
}

/// The calls to one endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct EndpointCalls {
    /// The ID of the instance.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its node.
    pub node: String,
    /// Attempts.
    pub calls: u64,
    /// The attempts that failed.
    pub errors: u64,
    /// The attempts that timed out or were cancelled before the response.
    pub unanswered: u64,
    /// The attempts that count against the endpoint if its peers do not have them, such as those
    /// with status 404. Missing if it is the sum of `Errors` and `Unanswered`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bad: Option<u64>,
    /// The attempts that failed, got no response or got a status of 3xx or 4xx, by cause and route;
    /// at most 12 rows, and 128 in a summary. A release compares its versions by them.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub bad_calls: Vec<FailureCount>,
    /// The moving average of the time to a response, in microseconds; missing if no attempt
    /// succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_us: Option<u32>,
    /// The geometric mean of the times to a good response in this period, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub typical_us: Option<u32>,
    /// Why the process has ejected it, if it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ejected: Option<EjectionCause>,
    /// Its times by route, if the last receipt has asked for them; at most 256 rows in a summary.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub routes: Vec<RouteTimes>,
}

/// How long the calls to one route of one endpoint have taken.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RouteTimes {
    /// The route.
    pub route: String,
    /// The successful attempts, without redirects and statuses of 4xx.
    pub successes: u64,
    /// The geometric mean of their times, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub typical_us: Option<u32>,
    /// Their times, in the buckets of the route's `Latencies`.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub latencies: Vec<(u8, u32)>,
    /// The attempts that have waited for 5 s, and still do. Each is reported once.
    #[serde(skip_serializing_if = "is_zero")]
    pub overdue: u64,
}

/// Why an endpoint is ejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum EjectionCause {
    /// No connection could be opened.
    Connect,
    /// Too many calls in a row failed.
    Failures,
    /// Outlier detection found it worse than the others.
    Outlier,
    /// The registry says that several callers fail at it.
    Peers,
    /// A cause that this build does not know.
    #[serde(other)]
    Other,
}

/// The response to a summary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct TrafficReceipt {
    /// False while there is no leader, or its table is full.
    pub stored: bool,
    /// When the next summary is expected, in milliseconds.
    pub next_ms: u32,
    /// Whether the leader knows routes, samples and served calls. A caller may leave them out
    /// otherwise.
    pub detailed: bool,
    /// Whether it also knows latencies, classes of status, waits and the lives of processes.
    pub diagnoses: bool,
    /// Whether it also knows `Usual`, and the other fields by which it counts good calls.
    pub counts_good_calls: bool,
    /// The services of the summary whose versions a release compares.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_as_empty"
    )]
    pub compared: Vec<ComparedService>,
}

/// A service whose versions a release compares, for which it needs the `Routes` of the endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ComparedService {
    /// Its name, as the summary has it.
    pub service: String,
    /// The routes that are meant to change. A status such as 404 on them is no reason to avoid an
    /// instance.
    #[serde(deserialize_with = "null_as_empty")]
    pub changed_routes: Vec<String>,
}
