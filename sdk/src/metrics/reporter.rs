//! Reads the statistics of balancers and calls, and records what changed since the last report.
//!
//! Endpoints that left are kept until their last call has ended, and counters until no caller uses
//! them, so that no call is missing. Retries and refusals of the retry budget are counted when they
//! happen, not here.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::names::{
    ABANDONED, CALLS, CALLS_FAILED, EJECTIONS, ENDPOINTS, HEDGES, HEDGES_WON, IN_FLIGHT,
    OUTCOMES_FAILED, PICKS, RESPONSES, SNAPSHOT_AGE, UNANSWERED,
};
use crate::balance::Balancer;
use crate::call::{CallCounts, ServiceCallStats};
use crate::client::Client;
use crate::endpoint::{EjectionState, EndpointKey, EndpointStats};
use crate::error::Reason;
use crate::recorder::record;
use crate::snapshot::Snapshot;

/// Reports on balancers: called by [`Client::report_metrics`], or by the program.
///
/// ```
/// use callboard::balance::{Endpoint, Policy};
/// use callboard::watch::Catalog;
/// use callboard::internal::Reporter;
///
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let balancers = [catalog.balancer("users", Policy::default())];
/// let mut reporter = Reporter::new();
/// // Before each scrape, or every few seconds:
/// reporter.report(&balancers);
/// ```
#[derive(Debug, Default)]
pub struct Reporter {
    // By the address of a watch's state. A service has two watches if it is called through the
    // mesh.
    services: HashMap<usize, Service>,
    // One entry for each set of counters.
    calls: Vec<(ServiceCallStats, CallCounts)>,
}

/// The values last reported for a service.
#[derive(Debug, Default)]
struct Service {
    /// Keeps the address from being used again.
    state: Weak<EjectionState>,
    endpoints: HashMap<EndpointKey, Reported>,
    ejections: u64,
}

/// The values last reported for an endpoint.
#[derive(Debug)]
struct Reported {
    stats: Arc<EndpointStats>,
    picks: u64,
    abandoned: u64,
    failures: u64,
    unanswered: u64,
}

impl Reporter {
    /// Builds a reporter and describes the metrics to the recorder.
    #[must_use]
    pub fn new() -> Self {
        super::describe();
        Self::default()
    }

    /// Reports to the recorder of this thread. The endpoints of a service are reported once,
    /// regardless of how many balancers it has. Pass the same balancers each time: a service
    /// that is missing once is forgotten, and its counters start again.
    pub fn report(&mut self, balancers: &[Balancer]) {
        let mut watches = HashSet::new();
        let mut in_flight = HashMap::<_, f64>::new();
        for balancer in balancers {
            let snapshot = balancer.snapshot();
            let service = Arc::clone(snapshot.service());
            let policy = balancer.policy().name();
            record!(
                gauge!(SNAPSHOT_AGE, "service" => Arc::clone(&service), "policy" => policy)
                    .set(balancer.age().as_secs_f64())
            );

            // Balancers of one watch share its endpoints, which must be counted once.
            let watch = Arc::as_ptr(snapshot.ejections()).addr();
            if watches.insert(watch) {
                *in_flight.entry(service).or_default() += self.report_watch(watch, &snapshot);
            }
        }
        self.services.retain(|watch, _| watches.contains(watch));

        // Set last, because the two watches of a service in the mesh share this gauge.
        for (service, calls) in in_flight {
            record!(gauge!(IN_FLIGHT, "service" => Arc::clone(&service)).set(calls));
        }
    }

    /// Reports the endpoints of one watch. Returns the number of calls in flight.
    fn report_watch(&mut self, watch: usize, snapshot: &Snapshot) -> f64 {
        let name = snapshot.service();
        let healthy = snapshot.eligible_len() as usize;
        let states = [
            ("healthy", healthy),
            ("unhealthy", snapshot.members().len() - healthy),
            ("aside", snapshot.ejected_len()),
        ];
        for (state, count) in states {
            record!(
                gauge!(ENDPOINTS, "service" => Arc::clone(name), "state" => state)
                    .set(count as f64)
            );
        }

        let service = self.services.entry(watch).or_default();
        service.state = Arc::downgrade(snapshot.ejections());
        let ejections = growth(&mut service.ejections, snapshot.ejections().ejections());
        record!(counter!(EJECTIONS, "service" => Arc::clone(name)).increment(ejections));

        service.report_endpoints(snapshot)
    }

    /// Reports the calls since the last report to the recorder of this thread. Counters that were
    /// passed once are remembered and reported each time, while another owner uses them.
    pub fn report_calls(&mut self, calls: impl IntoIterator<Item = ServiceCallStats>) {
        for source in calls {
            let is_tracked = self
                .calls
                .iter()
                .any(|(tracked, _)| Arc::ptr_eq(&tracked.stats, &source.stats));
            if !is_tracked {
                self.calls.push((source, CallCounts::default()));
            }
        }

        self.calls.retain_mut(|(source, reported)| {
            // Read before the counts, so that later calls are reported next time.
            let is_in_use = Arc::strong_count(&source.stats) > 1;
            let current = source.stats.counts();
            add_call_counts(source, reported, &current);
            *reported = current;
            is_in_use
        });
    }
}

/// Adds the growth from `before` to `now` to the counters of a service and its policy.
fn add_call_counts(source: &ServiceCallStats, before: &CallCounts, now: &CallCounts) {
    let service = || Arc::clone(&source.service);
    let policy = source.policy;

    for (name, growth) in [
        (CALLS, now.calls - before.calls),
        (HEDGES, now.hedges - before.hedges),
        (HEDGES_WON, now.hedges_won - before.hedges_won),
    ] {
        record!(counter!(name, "service" => service(), "policy" => policy).increment(growth));
    }

    for reason in Reason::ALL {
        let growth = now.failed(reason) - before.failed(reason);
        let reason = reason.as_str();
        record!(
            counter!(CALLS_FAILED, "service" => service(), "policy" => policy, "reason" => reason)
                .increment(growth)
        );
    }

    for (position, class) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().enumerate() {
        let growth = now.responses()[position] - before.responses()[position];
        record!(
            counter!(RESPONSES, "service" => service(), "policy" => policy, "class" => class)
                .increment(growth)
        );
    }
}

impl Service {
    /// Exports the statistics of a service's endpoints as metrics of the whole service, and returns
    /// the number of its calls in flight. `snapshot` has the endpoints that the registry lists now.
    ///
    /// The statistics are cumulative. So each metric is increased by the delta since the last
    /// report, and the new baseline is stored in `self.endpoints`.
    fn report_endpoints(&mut self, snapshot: &Snapshot) -> f64 {
        // A new endpoint starts with a baseline of zero.
        let mut listed = HashSet::with_capacity(snapshot.members().len());
        for member in snapshot.members() {
            let key = member.stats().key();
            listed.insert(key);
            self.endpoints
                .entry(key)
                .or_insert_with(|| Reported::new(member.stats()));
        }

        let mut picks = 0;
        let mut abandoned = 0;
        let mut failures = 0;
        let mut unanswered = 0;
        let mut total_in_flight = 0;
        self.endpoints.retain(|key, reported| {
            // Read `in_flight` before the counters. If a call ends in between, the endpoint is then
            // still kept, and the next report includes the outcome of that call.
            let stats = &reported.stats;
            let in_flight = stats.in_flight();
            total_in_flight += in_flight;

            picks += growth(&mut reported.picks, stats.calls());
            abandoned += growth(&mut reported.abandoned, stats.abandoned());
            failures += growth(&mut reported.failures, stats.failures());
            unanswered += growth(&mut reported.unanswered, stats.unanswered());

            // An endpoint that the registry has removed is kept until its last call has ended.
            in_flight > 0 || listed.contains(key)
        });

        let service = snapshot.service();
        for (name, growth) in [
            (PICKS, picks),
            (ABANDONED, abandoned),
            (OUTCOMES_FAILED, failures),
            (UNANSWERED, unanswered),
        ] {
            record!(counter!(name, "service" => Arc::clone(service)).increment(growth));
        }
        total_in_flight as f64
    }
}

impl Reported {
    fn new(stats: &Arc<EndpointStats>) -> Self {
        Self {
            stats: Arc::clone(stats),
            picks: 0,
            abandoned: 0,
            failures: 0,
            unanswered: 0,
        }
    }
}

/// Returns the growth of a cumulative `total` since `baseline`, and makes `total` the new baseline.
fn growth(baseline: &mut u64, total: u64) -> u64 {
    total.saturating_sub(std::mem::replace(baseline, total))
}

impl Client {
    /// Returns a task that reports on all balancers and calls of this client, immediately and then
    /// at intervals. It keeps the client alive until [`Self::shutdown`].
    ///
    /// Spawn it once per program, because two reporters count everything twice.
    ///
    /// ```no_run
    /// # fn example(client: &callboard::Client) {
    /// tokio::spawn(client.report_metrics(std::time::Duration::from_secs(5)));
    /// # }
    /// ```
    pub fn report_metrics(&self, every: Duration) -> impl Future<Output = ()> + Send + use<> {
        report_until_shutdown(self.clone(), every)
    }
}

async fn report_until_shutdown(client: Client, every: Duration) {
    let mut reporter = Reporter::new();
    let mut ticks = tokio::time::interval(every.max(Duration::from_millis(10)));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut balancers = Vec::new();
    while client.until_shutdown(ticks.tick()).await.is_some() {
        balancers = client.stats().balancers();
        reporter.report(&balancers);
        reporter.report_calls(client.stats().calls());
    }

    // Report the last calls; the client has dropped its balancers by now.
    reporter.report(&balancers);
    reporter.report_calls(client.stats().calls());
}
