//! The metrics of this node and their Prometheus text.
//!
//! Every series exists from the start; label values are names known at compile time, never client
//! input. The request path touches only handles that are looked up once, at start.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use callboard_cluster::Cluster;
use callboard_cluster::timings::Timings;
use callboard_common::responses::datacenters::DatacenterReport;
use callboard_proto::prometheus::Page;
use http::Response;

use super::naming::Naming;
use super::operations::{OPERATIONS, operation};
use super::server_metrics::ServerMetrics;
use super::xds::XdsMetrics;
use crate::dns::DnsCounters;
use crate::gauge::{Gauge, GaugeGuard};

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
/// The bounds of the histogram of response times, in seconds: from 0.1 ms, each four times the
/// last.
const BOUNDS: [f64; 10] = [
    0.0001, 0.0004, 0.0016, 0.0064, 0.0256, 0.1024, 0.4096, 1.6384, 6.5536, 26.2144,
];

/// The metrics of this node.
pub struct Telemetry {
    pub(super) routes: Vec<Route>,
    pub(super) connections: Gauge,
    /// Blocked reads.
    pub(super) waiters: Gauge,
    presences: AtomicU64,
    pub(super) dns: Arc<DnsCounters>,
    pub(super) naming: Naming,
    /// The writes of clients, by their index in [`OPERATIONS`].
    pub(super) operations: [Timings; OPERATIONS.len()],
    pub(super) server: ServerMetrics,
    pub(super) token_resolution: Timings,
    xds: XdsMetrics,
}

pub(super) struct Route {
    pub(super) name: &'static str,
    responses: [AtomicU64; CLASSES.len()],
    /// The responses by their time; the last counts those above all [`BOUNDS`].
    durations: [AtomicU64; BOUNDS.len() + 1],
    /// Recent response times.
    pub(super) timings: Timings,
    /// The operation that a write to this route counts as.
    pub(super) operation: Option<usize>,
}

impl Telemetry {
    /// Metrics for the given routes, and for all other paths together.
    #[must_use]
    pub fn new(routes: impl Iterator<Item = &'static str>, naming: Naming) -> Arc<Telemetry> {
        let routes = routes.chain(["other"]).map(|name| Route {
            name,
            responses: Default::default(),
            durations: Default::default(),
            timings: Timings::default(),
            operation: operation(name),
        });
        Arc::new(Telemetry {
            routes: routes.collect(),
            connections: Gauge::default(),
            waiters: Gauge::default(),
            presences: AtomicU64::default(),
            dns: Arc::default(),
            naming,
            operations: Default::default(),
            server: ServerMetrics::default(),
            token_resolution: Timings::default(),
            xds: XdsMetrics::default(),
        })
    }

    /// Counts a response.
    pub fn record_response<B>(
        &self,
        route: Option<usize>,
        writes: bool,
        started: Instant,
        response: Response<B>,
    ) -> Response<B> {
        let other = self.routes.len() - 1;
        let route = &self.routes[route.unwrap_or(other).min(other)];
        let class = usize::from(response.status().as_u16() / 100).clamp(1, CLASSES.len()) - 1;
        route.responses[class].fetch_add(1, Relaxed);

        let ended = Instant::now();
        let seconds = ended.duration_since(started).as_secs_f64();
        let bucket = BOUNDS.partition_point(|bound| *bound < seconds);
        route.durations[bucket].fetch_add(1, Relaxed);
        route.timings.record_between(started, ended);
        if let Some(operation) = route.operation.filter(|_| writes) {
            self.operations[operation].record_between(started, ended);
        }
        response
    }

    /// Records that the permissions of a token were looked up.
    pub fn record_token_resolution(&self, begun: Instant) {
        self.token_resolution.record(begun);
    }

    /// Counts an open connection until the guard is dropped.
    #[must_use]
    pub fn connection(&self) -> GaugeGuard {
        GaugeGuard::in_gauge(&self.connections)
    }

    /// Counts a blocked read until the guard is dropped.
    #[must_use]
    pub fn waiter(&self) -> GaugeGuard {
        GaugeGuard::in_gauge(&self.waiters)
    }

    /// The gauge of blocked reads.
    #[must_use]
    pub fn waiters(&self) -> Gauge {
        self.waiters.clone()
    }

    /// Sets the number of presences.
    pub fn set_presences(&self, count: usize) {
        self.presences.store(count as u64, Relaxed);
    }

    /// The metrics of the xDS streams.
    pub fn xds(&self) -> &XdsMetrics {
        &self.xds
    }

    /// Counts an xDS stream until the guard is dropped.
    #[must_use]
    pub fn xds_stream(&self) -> GaugeGuard {
        GaugeGuard::in_gauge(&self.xds.streams)
    }

    /// The counters of the DNS server.
    #[must_use]
    pub fn dns(&self) -> &Arc<DnsCounters> {
        &self.dns
    }

    /// Writes the metrics that every node has, and those of the other datacenters.
    pub fn write(&self, page: &mut Page, cluster: &Cluster, datacenters: &[DatacenterReport]) {
        super::datacenters::write(page, datacenters);
        self.write_requests(page);
        super::node_state::write(page, cluster, &self.dns);
        self.xds.write(page);

        let help = "Open HTTP connections.";
        page.gauge("callboard_http_connections", help)
            .single(self.connections.get());
        let help = "Blocked reads.";
        page.gauge("callboard_watch_waiters", help)
            .single(self.waiters.get());
        let help = "Processes whose end this leader would notice.";
        page.gauge("callboard_presences", help)
            .single(self.presences.load(Relaxed));
    }

    fn write_requests(&self, page: &mut Page) {
        let help = "Responses by route and status class.";
        let mut responses = page.counter("callboard_http_requests_total", help);
        for route in &self.routes {
            for (class, count) in CLASSES.into_iter().zip(&route.responses) {
                responses.sample(
                    &[("route", route.name), ("code", class)],
                    count.load(Relaxed),
                );
            }
        }

        let help = "Time to the response, including the wait of blocking queries.";
        let mut durations = page.histogram("callboard_http_request_duration_seconds", help);
        for route in &self.routes {
            let counts = route.durations.each_ref().map(|count| count.load(Relaxed));
            let seconds = route.timings.read().total.sum / 1000.0;
            durations.buckets(&[("route", route.name)], &BOUNDS, &counts, seconds);
        }
    }

    /// The routes with metrics of their own.
    pub fn routes(&self) -> impl Iterator<Item = &'static str> {
        self.routes.iter().map(|route| route.name)
    }
}
