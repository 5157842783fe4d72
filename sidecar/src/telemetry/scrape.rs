//! The page `/metrics`: adds up the counters of all workers.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use callboard::call::CallCounts;
use callboard_proto::api::traffic::BOUNDS_US;
use callboard_proto::prometheus::{Metric, Page};

use super::metrics::{
    CLASSES, Counters, InstanceView, UpstreamView, WorkerCounters, durations, failures,
};
use crate::clients::limits::Limit;
use crate::outcome::{CallOutcome, Failure};

/// The sources of all metrics for one request to `/metrics`.
#[derive(Debug)]
pub(crate) struct Scrape {
    pub(crate) upstreams: Vec<UpstreamView>,
    pub(crate) workers: Vec<Arc<WorkerCounters>>,
    /// How often clients have reached each limit.
    pub(crate) limits: Vec<(Limit, u64)>,
    pub(crate) log_dropped: u64,
    pub(crate) ready: bool,
}

impl Scrape {
    /// Writes the page.
    pub(crate) fn into_text(self) -> String {
        let mut page = Page::default();
        self.process(&mut page);
        self.requests(&mut page);
        self.retries(&mut page);
        self.services(&mut page);
        self.instances(&mut page);
        page.into_text()
    }

    /// Writes the metrics that concern the whole sidecar, not one service.
    fn process(&self, page: &mut Page) {
        page.metric("callboard_build_info", "Version of the sidecar.")
            .sample(&[("version", env!("CARGO_PKG_VERSION"))], 1_u64);

        let help = "1 when /ready reports success.";
        page.metric("callboard_sidecar_ready", help)
            .single(u8::from(self.ready));

        let help = "Client connections open.";
        page.metric("callboard_sidecar_connections", help)
            .single(self.sum_of_workers(|worker| &worker.open));

        let help = "Client connections accepted.";
        page.metric("callboard_sidecar_connections_total", help)
            .single(self.sum_of_workers(|worker| &worker.accepted));

        let help = "Failed accept calls.";
        page.metric("callboard_sidecar_accept_errors_total", help)
            .single(self.sum_of_workers(|worker| &worker.accept_errors));

        let help = "Requests and TCP connections without a certificate that only permissive mode \
                    has admitted.";
        page.metric("callboard_sidecar_plaintext_total", help)
            .single(self.sum_of_workers(|worker| &worker.plaintext));

        let help = "Connections that the edge has closed before their first request: for \
                    client_connections_max, or in the TLS handshake.";
        let mut refused = page.metric("callboard_sidecar_edge_refused_total", help);
        let over_limit = self.sum_of_workers(|worker| &worker.over_limit);
        refused.sample(&[("reason", "client-limit")], over_limit);
        let failed_handshakes = self.sum_of_workers(|worker| &worker.failed_handshakes);
        refused.sample(&[("reason", "handshake")], failed_handshakes);

        let help = "Times that clients have reached a limit.";
        let mut limits = page.metric("callboard_sidecar_limits_reached_total", help);
        for (limit, times) in &self.limits {
            limits.sample(&[("limit", limit.name())], *times);
        }

        // Only these kinds of failure occur before a request has an upstream.
        let help = "Requests refused because they named no available service, or for a limit of \
                    their client at the edge.";
        let mut unrouted = page.metric("callboard_sidecar_unrouted_total", help);
        for failure in [
            Failure::BadRequest,
            Failure::NoRoute,
            Failure::TooManyServices,
            Failure::RateLimited,
        ] {
            let count = self.sum_of_workers(|worker| &worker.failures[failure as usize]);
            unrouted.sample(&[("reason", failure.name())], count);
        }

        let help = "Lines of the access log and spans that could not be written in time.";
        page.metric("callboard_sidecar_log_dropped_total", help)
            .single(self.log_dropped);
    }

    /// Writes how the requests to each service ended, and how long they took.
    fn requests(&self, page: &mut Page) {
        let help = "Requests by status class; error: no response from an instance.";
        self.family(page, "callboard_client_requests_total", help)
            .by_service_and("class", |view| {
                let classes = CLASSES.into_iter().enumerate();
                classes.map(move |(class, name)| (name, sum(view, |set| &set.classes[class])))
            });

        let help = "Ended requests and raw connections by outcome: success, failure or unanswered.";
        self.family(page, "callboard_client_outcomes_total", help)
            .by_service_and("outcome", |view| {
                CallOutcome::ALL.map(|outcome| {
                    let count = sum(view, |set| &set.outcomes[outcome as usize]);
                    (outcome.name(), count)
                })
            });

        self.duration_histogram(page);

        let help = "Requests without a response from an instance, by reason.";
        self.family(page, "callboard_client_failures_total", help)
            .by_service_and("reason", |view| {
                Failure::ALL.map(|failure| (failure.name(), failures(&view.counters, failure)))
            });
    }

    fn duration_histogram(&self, page: &mut Page) {
        let name = "callboard_client_request_duration_seconds";
        let help = "Time from a request to its response head.";
        let mut histogram = page.histogram(name, help);

        for view in &self.upstreams {
            let labels = [("service", view.service.as_str())];
            let time = seconds(sum(view, |set| &set.duration_us));
            histogram.buckets(
                &labels,
                &BOUNDS_US.map(seconds),
                &durations(&view.counters),
                time,
            );
        }
    }

    /// Writes the further attempts that the SDK has counted for each service.
    fn retries(&self, page: &mut Page) {
        let help = "Attempts after the first.";
        self.family(page, "callboard_client_retries_total", help)
            .of_calls(|calls| calls.retries);

        let help = "Additional requests sent to a second instance because the first was slow.";
        self.family(page, "callboard_client_hedges_total", help)
            .of_calls(|calls| calls.hedges);

        let help = "Hedged requests that got a response before the original.";
        self.family(page, "callboard_client_hedges_won_total", help)
            .of_calls(|calls| calls.hedges_won);

        let help = "Retries refused by the retry budget.";
        self.family(page, "callboard_client_retries_refused_total", help)
            .of_calls(|calls| calls.refused_by_budget);
    }

    /// Writes the Prometheus metrics about the endpoints and the tunnels of each upstream service
    /// to the `/metrics` page. `family` begins a metric. `by_service` gives it one value for each
    /// service, and `by_service_and` splits that value by a second label.
    fn services(&self, page: &mut Page) {
        let help = "Ejections of endpoints by this process.";
        self.family(page, "callboard_client_ejections_total", help)
            .by_service(|view| view.ejections);

        let help = "Endpoints of a service by state; aside: ejected by this process.";
        self.family(page, "callboard_client_endpoints", help)
            .by_service_and("state", |view| {
                [
                    ("healthy", view.healthy),
                    ("unhealthy", view.unhealthy),
                    ("aside", view.ejected),
                ]
            });

        let help = "Time since the catalog was last confirmed.";
        self.family(page, "callboard_client_snapshot_age_seconds", help)
            .by_service(|view| view.age.as_secs_f64());

        let help = "Raw connections and tunnels opened.";
        self.family(page, "callboard_sidecar_tunnels_total", help)
            .by_service(|view| sum(view, |set| &set.tunnels));

        let help = "Bytes of raw connections and tunnels; out: to instances.";
        self.family(page, "callboard_sidecar_tunnel_bytes_total", help)
            .by_service_and("direction", |view| {
                [
                    ("out", sum(view, |set| &set.bytes_out)),
                    ("in", sum(view, |set| &set.bytes_in)),
                ]
            });
    }

    /// Writes the metrics that have a sample for each instance.
    fn instances(&self, page: &mut Page) {
        let help = "Requests sent to an instance.";
        self.family(page, "callboard_client_instance_requests_total", help)
            .by_instance(|instance| instance.requests);

        let help = "Failures of an instance.";
        self.family(page, "callboard_client_instance_failures_total", help)
            .by_instance(|instance| instance.failures);

        let help = "Requests that an instance left unanswered.";
        self.family(page, "callboard_client_instance_unanswered_total", help)
            .by_instance(|instance| instance.unanswered);

        let help = "Requests in flight to an instance.";
        self.family(page, "callboard_client_instance_in_flight", help)
            .by_instance(|instance| instance.in_flight);

        let help =
            "Moving average of an instance's latency; 0 where the policy does not measure it.";
        self.family(page, "callboard_client_instance_latency_seconds", help)
            .by_instance(|instance| instance.latency_ms / 1e3);

        let help = "1 while an instance is not called after failures.";
        self.family(page, "callboard_client_instance_ejected", help)
            .by_instance(|instance| u64::from(instance.ejected));
    }

    /// Adds up one counter for the connections of all workers.
    fn sum_of_workers(&self, counter: impl Fn(&WorkerCounters) -> &AtomicU64) -> u64 {
        self.workers
            .iter()
            .map(|worker| counter(worker).load(Relaxed))
            .sum()
    }

    /// Begins a metric that has samples for each upstream.
    fn family<'a>(&'a self, page: &'a mut Page, name: &'a str, help: &str) -> Family<'a> {
        Family {
            metric: page.metric(name, help),
            upstreams: &self.upstreams,
        }
    }
}

/// The samples of a counter or a gauge, by upstream.
struct Family<'a> {
    metric: Metric<'a>,
    upstreams: &'a [UpstreamView],
}

impl<'a> Family<'a> {
    fn by_service<V: Display>(mut self, value: impl Fn(&UpstreamView) -> V) {
        for view in self.upstreams {
            self.metric
                .sample(&[("service", &view.service)], value(view));
        }
    }

    /// `samples` returns each value of `label` with its sample.
    fn by_service_and<V, I>(mut self, label: &str, samples: impl Fn(&'a UpstreamView) -> I)
    where
        V: Display,
        I: IntoIterator<Item = (&'a str, V)>,
    {
        for view in self.upstreams {
            for (text, value) in samples(view) {
                self.metric
                    .sample(&[("service", &view.service), (label, text)], value);
            }
        }
    }

    /// An id alone does not tell instances apart, and Prometheus keeps one of equal series. So
    /// `node` is added, and `target` where rules lead to several services or datacenters.
    fn by_instance<V: Display>(mut self, value: fn(&InstanceView) -> V) {
        for view in self.upstreams {
            let mut pairs = view.instances.windows(2);
            let has_several_targets = pairs.any(|pair| pair[0].service != pair[1].service);

            for instance in &view.instances {
                let mut labels = vec![("service", &*view.service), ("instance", &*instance.id)];
                if !instance.node.is_empty() {
                    labels.push(("node", &instance.node));
                }
                if has_several_targets {
                    labels.push(("target", &instance.service));
                }

                // Prometheus renames `instance` and `node`, because the scraped target has them too.
                labels.push(("called_instance", &instance.id));
                if !instance.node.is_empty() {
                    labels.push(("called_node", &instance.node));
                }
                self.metric.sample(&labels, value(instance));
            }
        }
    }

    fn of_calls(self, count: fn(&CallCounts) -> u64) {
        self.by_service(|view| view.calls.iter().map(count).sum::<u64>());
    }
}

/// Adds up one counter of an upstream over all workers.
fn sum(view: &UpstreamView, of: impl Fn(&Counters) -> &AtomicU64) -> u64 {
    view.counters.iter().map(|set| of(set).load(Relaxed)).sum()
}

fn seconds(micros: u64) -> f64 {
    Duration::from_micros(micros).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_adds_up_the_counters_of_all_workers() {
        let counters = [Counters::default(), Counters::default()];
        for (worker, status, took_us) in [(0, 200, 700), (1, 204, 60_000_000), (1, 503, 500)] {
            counters[worker].responded(http::StatusCode::from_u16(status).unwrap());
            counters[worker].timed(Duration::from_micros(took_us));
        }
        counters[0].failed(Failure::Connect);
        let view = UpstreamView {
            service: "a\"b".into(),
            counters: counters.into(),
            healthy: 2,
            unhealthy: 1,
            ejected: 0,
            ejections: 3,
            instances: Vec::new(),
            calls: vec![CallCounts::default(), CallCounts::default()],
            age: Duration::from_millis(1500),
        };
        let worker = WorkerCounters::default();
        worker.failed(Failure::NoRoute);
        let page = Scrape {
            limits: Vec::new(),
            upstreams: vec![view],
            workers: vec![worker.into()],
            log_dropped: 0,
            ready: true,
        }
        .into_text();
        for line in [
            r#"callboard_client_requests_total{service="a\"b",class="2xx"} 2"#,
            r#"callboard_client_requests_total{service="a\"b",class="error"} 1"#,
            r#"callboard_client_failures_total{service="a\"b",reason="connect"} 1"#,
            r#"callboard_client_request_duration_seconds_bucket{le="0.0005",service="a\"b"} 1"#,
            r#"callboard_client_request_duration_seconds_bucket{le="0.001",service="a\"b"} 2"#,
            r#"callboard_client_request_duration_seconds_bucket{le="+Inf",service="a\"b"} 3"#,
            r#"callboard_client_request_duration_seconds_sum{service="a\"b"} 60.0012"#,
            r#"callboard_client_snapshot_age_seconds{service="a\"b"} 1.5"#,
            r#"callboard_client_endpoints{service="a\"b",state="healthy"} 2"#,
            r#"callboard_client_retries_total{service="a\"b"} 0"#,
            r#"callboard_client_hedges_won_total{service="a\"b"} 0"#,
            r#"callboard_client_ejections_total{service="a\"b"} 3"#,
            r#"callboard_sidecar_unrouted_total{reason="no-route"} 1"#,
            "callboard_sidecar_ready 1",
            r#"callboard_client_request_duration_seconds_bucket{le="10",service="a\"b"} 2"#,
            "# TYPE callboard_sidecar_connections gauge",
            "# TYPE callboard_sidecar_connections_total counter",
            "callboard_sidecar_connections_total 0",
        ] {
            assert!(page.lines().any(|given| given == line), "{line}\n{page}");
        }
    }
}
