//! The metrics of this node and their Prometheus text.
//!
//! Every series exists from the start; label values are names known at compile time, never client
//! input. The request path touches only handles that are looked up once, at start.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use callboard_cluster::Cluster;
use callboard_cluster::timings::Timings;
use http::Response;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry as Series;

use super::naming::Naming;
use super::operations::{OPERATIONS, operation};
use super::server_metrics::ServerMetrics;
use super::xds::XdsMetrics;
use crate::datacenters::report::DatacenterReport;
use crate::dns::DnsCounters;
use crate::gauge_guard::GaugeGuard;

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The metrics of this node.
pub struct Telemetry {
    pub(super) series: Series,
    pub(super) routes: Vec<Route>,
    pub(super) connections: Gauge,
    pub(super) state: StateGauges,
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
    pub(super) responses: [Counter; CLASSES.len()],
    pub(super) seconds: Histogram,
    /// Recent response times.
    pub(super) timings: Timings,
    /// The operation that a write to this route counts as.
    pub(super) operation: Option<usize>,
}

#[derive(Default)]
pub(super) struct StateGauges {
    pub(super) index: Gauge<u64, AtomicU64>,
    pub(super) nodes: Gauge,
    pub(super) services: Gauge,
    size: Gauge<u64, AtomicU64>,
    quota: Gauge<u64, AtomicU64>,
    history: Gauge<u64, AtomicU64>,
    pub(super) waiters: Gauge,
    presences: Gauge<u64, AtomicU64>,
    pub(super) wakeups: Counter,
    pub(super) term: Gauge<u64, AtomicU64>,
    pub(super) committed: Gauge<u64, AtomicU64>,
    pub(super) applied: Gauge<u64, AtomicU64>,
    pub(super) checkpoint: Gauge<u64, AtomicU64>,
    pub(super) is_leader: Gauge,
    diverged: Gauge,
    pub(super) resident: Gauge,
    pub(super) open_files: Gauge,
    pub(super) open_files_max: Gauge,
    pub(super) dns: Family<Labels, Counter>,
    pub(super) dns_truncated: Counter,
    pub(super) dns_forwarded: Counter,
}

type Labels = [(&'static str, &'static str); 2];

impl Telemetry {
    /// Metrics for the given routes, and for all other paths together.
    #[must_use]
    pub fn new(routes: impl Iterator<Item = &'static str>, naming: Naming) -> Arc<Telemetry> {
        let mut series = Series::with_prefix("callboard");

        // The buckets reach from 0.1 ms to 26 s.
        let responses = Family::<Labels, Counter>::default();
        let seconds =
            Family::<[(&'static str, &'static str); 1], Histogram>::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.000_1, 4.0, 10))
            });

        // The series of each route are looked up here, so that a request needs no lookup.
        let routes = routes
            .chain(["other"])
            .map(|name| Route {
                name,
                responses: CLASSES.map(|code| {
                    responses
                        .get_or_create(&[("route", name), ("code", code)])
                        .clone()
                }),
                seconds: seconds.get_or_create(&[("route", name)]).clone(),
                timings: Timings::default(),
                operation: operation(name),
            })
            .collect();

        series.register(
            "http_requests",
            "Responses by route and status class",
            responses,
        );
        series.register(
            "http_request_duration_seconds",
            "Time to the response, including the wait of blocking queries",
            seconds,
        );
        let connections = Gauge::default();
        series.register(
            "http_connections",
            "Open HTTP connections",
            connections.clone(),
        );

        let state = StateGauges::default();
        state.register(&mut series);
        let xds = XdsMetrics::default();
        xds.register(&mut series);
        Arc::new(Telemetry {
            series,
            routes,
            connections,
            state,
            dns: Arc::default(),
            naming,
            operations: Default::default(),
            server: ServerMetrics::default(),
            token_resolution: Timings::default(),
            xds,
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
        route.responses[class].inc();
        let ended = Instant::now();
        route
            .seconds
            .observe(ended.duration_since(started).as_secs_f64());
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
        GaugeGuard::in_gauge(&self.state.waiters)
    }

    /// The gauge of blocked reads.
    #[must_use]
    pub fn waiters(&self) -> Gauge {
        self.state.waiters.clone()
    }

    /// Sets the number of presences.
    pub fn set_presences(&self, count: usize) {
        self.state.presences.set(count as u64);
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

    /// The metrics in Prometheus' text format 0.0.4.
    #[must_use]
    pub fn render(
        &self,
        cluster: &Cluster,
        datacenters: &[DatacenterReport],
        problems: &Series,
    ) -> String {
        self.state.read(cluster, &self.dns);
        let mut text = String::with_capacity(16 * 1024);
        let all = [
            &super::datacenters::series(datacenters),
            problems,
            &self.series,
        ];
        if all
            .into_iter()
            .try_for_each(|series| encode_registry(&mut text, series))
            .is_err()
        {
            // Writing to a String cannot fail; if it did, the operator would see this line.
            let _ = writeln!(text, "# encoding failed");
        }
        with_full_counter_names(&text)
    }

    /// The routes with metrics of their own.
    pub fn routes(&self) -> impl Iterator<Item = &'static str> {
        self.routes.iter().map(|route| route.name)
    }
}

/// The library writes OpenMetrics, where `HELP` and `TYPE` name a counter without the `_total` of
/// its samples. In the text format, such samples would have no type.
fn with_full_counter_names(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut lines = open_metrics.lines().peekable();
    while let Some(line) = lines.next() {
        let type_line = if line.starts_with("# HELP ") {
            lines.peek().copied()
        } else {
            Some(line)
        };
        match type_line.and_then(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")) {
            Some(name) => text += &line.replacen(name, &format!("{name}_total"), 1),
            None => text += line,
        }
        text.push('\n');
    }
    text
}

impl StateGauges {
    /// Names the gauges and counters, in the order in which they are shown.
    fn register(&self, series: &mut Series) {
        series.register("catalog_index", "Index of the registry", self.index.clone());
        series.register("catalog_nodes", "Nodes in the registry", self.nodes.clone());
        series.register(
            "catalog_services",
            "Services in the registry",
            self.services.clone(),
        );
        series.register(
            "registry_size_bytes",
            "Size of the registry, as the quota counts it",
            self.size.clone(),
        );
        series.register(
            "registry_quota_bytes",
            "Quota of the registry",
            self.quota.clone(),
        );
        series.register(
            "history_size_bytes",
            "Size of the versions of keys and config entries",
            self.history.clone(),
        );

        series.register("watch_waiters", "Blocked reads", self.waiters.clone());
        series.register(
            "watch_wakeups",
            "Readers woken by a change",
            self.wakeups.clone(),
        );
        series.register(
            "presences",
            "Processes whose end this leader would notice",
            self.presences.clone(),
        );

        series.register("raft_term", "Raft term", self.term.clone());
        series.register(
            "raft_commit_index",
            "Index of the last committed log entry",
            self.committed.clone(),
        );
        series.register(
            "raft_applied_index",
            "Index of the last applied log entry",
            self.applied.clone(),
        );
        series.register(
            "raft_checkpoint_index",
            "Index of the last log entry in the newest checkpoint",
            self.checkpoint.clone(),
        );
        series.register(
            "raft_is_leader",
            "1 while this node is the leader",
            self.is_leader.clone(),
        );
        series.register(
            "raft_diverged",
            "1 while the registry differs from the leader's",
            self.diverged.clone(),
        );

        series.register(
            "process_resident_memory_bytes",
            "Resident memory",
            self.resident.clone(),
        );
        series.register(
            "process_open_fds",
            "Open file descriptors",
            self.open_files.clone(),
        );
        series.register(
            "process_max_fds",
            "Maximum number of open file descriptors",
            self.open_files_max.clone(),
        );

        series.register(
            "dns_queries",
            "DNS responses by record type and response code",
            self.dns.clone(),
        );
        series.register(
            "dns_truncated",
            "DNS responses truncated to fit the message size",
            self.dns_truncated.clone(),
        );
        series.register(
            "dns_forwarded",
            "DNS queries forwarded to recursors",
            self.dns_forwarded.clone(),
        );
    }

    /// Sets the values that are not counted as they change, before a scrape.
    fn read(&self, cluster: &Cluster, dns: &DnsCounters) {
        let registry = cluster.registry();
        let status = cluster.status();
        let set = |counter: &Counter, count| counter.inner().store(count, Ordering::Relaxed);
        let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);

        self.index.set(registry.index().0);
        self.nodes.set(count(registry.nodes().count()));
        self.services.set(count(registry.services().count()));
        self.size.set(cluster.quota().size(&registry));
        self.history.set(registry.history_bytes());
        self.quota.set(cluster.quota().max());
        set(&self.wakeups, cluster.hub().wakeups());

        for (record_type, code, count) in dns.queries() {
            set(
                &self
                    .dns
                    .get_or_create(&[("type", record_type), ("rcode", code)]),
                count,
            );
        }
        set(&self.dns_truncated, dns.truncated());
        set(&self.dns_forwarded, dns.forwarded());

        self.term.set(status.term);
        self.committed.set(status.committed);
        self.applied.set(status.applied);
        self.checkpoint.set(status.checkpoint);
        self.is_leader.set(i64::from(status.ready));
        self.diverged.set(i64::from(cluster.is_diverged()));

        let process_usage = callboard::check::process::read(std::process::id());
        self.resident
            .set(process_usage.map_or(0, |usage| usage.memory as i64));
        self.open_files.set(count(crate::host::info::open_files()));
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        self.open_files_max
            .set(limit.map_or(0, |limit| i64::try_from(limit).unwrap_or(i64::MAX)));
    }
}
