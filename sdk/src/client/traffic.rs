//! Sends summaries of the calls that this client makes and serves to the registry, for the console
//! and `callboard top`.
//!
//! A task reads the counters of endpoints and the logs of calls. It sends nothing while there are
//! no calls and no open connections, and nothing to Consul.

mod delivery;
mod limits;
mod served;
#[cfg(feature = "testing")]
pub(crate) mod simulated;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use callboard_proto::api::traffic::{
    ENDPOINTS_MAX, EdgeState, EndpointCalls, INTERVAL_MS, ProcessLife, ServiceCalls, TrafficSummary,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::delivery::Delivery;
use self::limits::limit_size;
use self::served::add_served;
use crate::call::ServedLog;
use crate::config::ClientBuilder;
use crate::endpoint::{EjectionState, EndpointKey, Period};
use crate::registration::Mark;
use crate::registry::{Api, host_name, wrong_clock};
use crate::snapshot::{Member, Snapshot};

/// The caller name of a client that has no name and registers nothing.
const UNNAMED: &str = "unnamed";
/// How long a shutdown waits for the delivery of the last summary.
const LAST_DELIVERY_MAX: Duration = Duration::from_secs(2);
/// How often the task looks for a reason to send a summary early.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The inputs of a summary other than the endpoints' counters.
#[derive(Default)]
pub(super) struct Traffic {
    /// The service that makes the calls.
    pub(super) caller: Arc<OnceLock<String>>,
    /// Set while the registry accepts the summaries, so that servers need not report the calls.
    pub(super) marks_requests: Arc<AtomicBool>,
    /// The node on which the client registers, if its settings name one.
    node: Option<String>,
    servers: Mutex<Vec<Weak<ServedLog>>>,
    /// The state of the edge whose calls this client makes.
    edge: Mutex<Option<EdgeState>>,
    life: Mutex<Option<ProcessLife>>,
    /// The mark of the registration whose application this process runs.
    pub(super) owner: OnceLock<Mark>,
    /// Asks for the last summary, and says that it has been sent.
    ending: CancellationToken,
    ended: CancellationToken,
}

/// The counters of a service's endpoints at the last summary. Holds no endpoint, because one that
/// has left counts as ejected until it is dropped.
#[derive(Default)]
struct WatchBaseline {
    /// The service state that the endpoint keys belong to. Keys restart when the service is
    /// watched again.
    state: Weak<EjectionState>,
    endpoints: HashMap<EndpointKey, EndpointBaseline>,
}

/// The counters of one endpoint at the last summary.
#[derive(Clone, Copy, Default)]
struct EndpointBaseline {
    calls: u64,
    errors: u64,
    unanswered: u64,
    refused: u64,
    unused: u64,
    bad: u64,
    response_times_cursor: u64,
}

impl Traffic {
    pub(super) fn new(config: &ClientBuilder) -> Self {
        let caller = config.caller.clone().map(OnceLock::from);
        Self {
            caller: Arc::new(caller.unwrap_or_default()),
            node: config.node.as_ref().map(|(name, _)| name.clone()),
            ..Self::default()
        }
    }

    /// Includes the calls of a server in the summaries for as long as its log exists.
    pub(super) fn add_server(&self, log: &Arc<ServedLog>) {
        let mut servers = self.servers.lock();
        servers.retain(|server| server.strong_count() > 0);
        servers.push(Arc::downgrade(log));
    }

    /// Includes the state of an edge in all further summaries.
    pub(super) fn set_edge(&self, mut state: EdgeState) {
        state.host = host_name();
        *self.edge.lock() = Some(state);
    }

    pub(super) fn set_life(&self, change: impl FnOnce(&mut ProcessLife)) {
        let mut life = self.life.lock();
        let life = life.get_or_insert_default();
        life.host = host_name();
        life.owner = self.owner.get().map(|mark| mark.as_str().to_owned());
        change(life);
    }

    /// Has the running task send the calls since its last summary, which may be all of a short job.
    pub(super) async fn finish(&self) {
        self.ending.cancel();
        if tokio::time::timeout(LAST_DELIVERY_MAX, self.ended.cancelled())
            .await
            .is_err()
        {
            tracing::debug!("the last traffic summary was not delivered in time");
        }
    }

    /// Lets requests be marked before the first summary, unless the registry is Consul.
    pub(super) async fn begin_marks(self: Arc<Self>, api: Arc<Api>) {
        if api
            .transport
            .is_callboard_at_start(api.request_timeout)
            .await
        {
            self.marks_requests.store(true, Relaxed);
        }
    }

    /// Sends the registry a periodic summary of this client's calls, for the console and `callboard
    /// top`. Runs until [`Self::finish`]. `snapshots` returns the current snapshot of every
    /// watched service.
    ///
    /// A summary covers the period since the previous one: normally [`INTERVAL_MS`], or longer if
    /// the registry asks for that. There are two exceptions:
    ///
    /// - When calls begin to fail, a period of the normal length ends early, so that other callers
    ///   are warned. While they keep failing, the periods have their full length.
    /// - After the last calls, one empty summary says that they have ended. Further empty ones are
    ///   sent only while the token lacks the right to report.
    pub(super) async fn run(
        self: Arc<Self>,
        api: Arc<Api>,
        snapshots: impl Fn() -> Vec<Arc<Snapshot>>,
    ) {
        let process_id = format!("{:016x}", fastrand::u64(..));
        let mut baselines = HashMap::new();
        let mut period_start = Instant::now();
        let mut delivery = Delivery::new(Arc::clone(&self.marks_requests));
        let mut last_period_was_idle = true;
        let mut last_period_had_bad_calls = false;
        let mut bad_calls_before = 0;

        let _ended = self.ended.drop_guard_ref();
        let mut is_last = false;

        while !is_last {
            let pause_ms = delivery.pause_ms;
            let may_end_early = !last_period_had_bad_calls && pause_ms == INTERVAL_MS;
            let is_urgent = || may_end_early && bad_calls(&snapshots()) > bad_calls_before;
            self.ending
                .run_until_cancelled(pause(pause_ms, is_urgent))
                .await;
            is_last = self.ending.is_cancelled();

            let new_bad_calls = increase(&mut bad_calls_before, bad_calls(&snapshots()));
            last_period_had_bad_calls = new_bad_calls > 0;

            let mut summary = self.summarize(&snapshots(), &mut baselines);
            summary.process.clone_from(&process_id);
            summary.last = is_last;
            summary.period_ms = u32::try_from(period_start.elapsed().as_millis())
                .unwrap_or(u32::MAX)
                .max(1);
            period_start = Instant::now();

            let servers: Vec<_> = self
                .servers
                .lock()
                .iter()
                .filter_map(Weak::upgrade)
                .collect();
            for log in &servers {
                add_served(&mut summary, log, &api, self.node.as_deref()).await;
            }
            summary.clock = wrong_clock();
            summary.edge.clone_from(&self.edge.lock());
            summary.life.clone_from(&self.life.lock());
            limit_size(&mut summary);

            let has_calls = !summary.services.is_empty() || !summary.served.is_empty();
            let has_state =
                summary.clock.is_some() || summary.edge.is_some() || summary.life.is_some();
            let is_idle = !has_calls && !has_state;
            let is_still_idle = last_period_was_idle && is_idle;
            last_period_was_idle = is_idle;
            if !is_still_idle || delivery.is_forbidden() {
                delivery.deliver(&api, summary).await;
            }

            for snapshot in snapshots() {
                snapshot
                    .ejections()
                    .calls
                    .set_compared(delivery.compared(snapshot.service()));
            }
            for log in servers {
                log.set_compared(delivery.compared(log.service()));
            }
        }
    }

    /// Builds the next traffic summary for the registry: the calls to each service since the last
    /// summary, without regard to the size limits. `snapshots` has one snapshot for each watch of a service.
    ///
    /// The call counters are cumulative. `baselines` holds their values at the last summary, by
    /// watch. This function reports the growth since then, and stores the new values there.
    fn summarize(
        &self,
        snapshots: &[Arc<Snapshot>],
        baselines: &mut HashMap<usize, WatchBaseline>,
    ) -> TrafficSummary {
        let mut summary = TrafficSummary::default();
        summary.follows_releases = true;
        summary.caller = self.caller.get().map_or(UNNAMED, String::as_str).to_owned();

        // Only the baselines of current watches are moved back, so those of ended watches are
        // dropped.
        let mut previous = std::mem::take(baselines);
        let mut services: BTreeMap<String, (ServiceCalls, Marks, u64)> = BTreeMap::new();
        for snapshot in snapshots {
            // A service that is called through the mesh has two watches, so its name is no key for
            // a baseline. All snapshots of one watch share one `EjectionState`, so the memory
            // address of that value identifies the watch.
            let watch_id = Arc::as_ptr(snapshot.ejections()).addr();
            let (report, marks, in_flight) = services
                .entry(snapshot.service().to_ascii_lowercase())
                .or_default();
            for member in snapshot.members() {
                *in_flight += member.stats().load().in_flight();
            }

            let state = snapshot.ejections();
            let period = state.calls.take(state.clock().exact());
            marks.some |= period.marked > 0;
            marks.missing |= period.unmarked > 0 || period.connections.is_some();
            baselines
                .entry(watch_id)
                .or_insert(previous.remove(&watch_id).unwrap_or_default())
                .report_growth(snapshot, period, report);
        }

        for (mut report, marks, in_flight) in services.into_values() {
            // A call is counted when it begins, and its failure when it ends. So a period can have
            // failures without any new call.
            let has_ended_calls = report.errors + report.unanswered > 0
                || !report.routes.is_empty()
                || !report.retried.is_empty();
            let has_response = report.endpoints.iter().any(|row| row.typical_us.is_some());
            report.waiting = (1..=in_flight).contains(&report.calls)
                && !(has_ended_calls
                    || marks.some
                    || marks.missing
                    || has_response
                    || report.connections.is_some());

            // The log has all calls over HTTP, but of others only the failed ones.
            if report.connections.is_none() && (marks.some || marks.missing || report.waiting) {
                report.ended = Some(report.routes.iter().map(|row| row.calls).sum());
            }

            // The servers have reported every call without a mark, which the registry must know.
            // Only a call that has ended tells whether it had one.
            report.marked = if report.waiting {
                self.marks_requests.load(Relaxed)
            } else {
                marks.some && !marks.missing
            };
            let has_times = report.endpoints.iter().any(|row| !row.routes.is_empty());
            if report.calls > 0 || has_ended_calls || has_times || report.connections.is_some() {
                summary.services.push(report);
            }
        }

        summary
    }
}

/// Whether the calls to a service told their servers that this client reports them.
#[derive(Default)]
struct Marks {
    some: bool,
    missing: bool,
}

/// Adds what the log of one watch says about routes, causes, samples and connections to `service`,
/// which may have the calls of another watch already.
fn add_details(period: Period, snapshot: &Snapshot, service: &mut ServiceCalls) {
    for row in period.failures {
        row.add_to(&mut service.failures);
    }
    for row in period.retried {
        row.add_to(&mut service.retried);
    }

    for row in period.routes {
        match service
            .routes
            .iter_mut()
            .find(|known| known.route == row.route)
        {
            Some(known) => known.add(&row),
            None => service.routes.push(row),
        }
    }

    for (endpoint, mut sample) in period.samples {
        if let Some(endpoint) = endpoint {
            // An endpoint that has left the catalog has no name any more.
            let mut members = snapshot.members().iter();
            let Some(member) = members.find(|member| member.stats().key().in_log() == endpoint)
            else {
                continue;
            };
            sample.id = member.endpoint().id().to_owned();
            sample.node = member.endpoint().node().to_owned();
        }
        service.samples.push(sample);
    }

    if let Some(connections) = period.connections {
        let sum = service.connections.get_or_insert_default();
        sum.open += connections.open;
        sum.sent_bytes += connections.sent_bytes;
        sum.received_bytes += connections.received_bytes;
        sum.responses += connections.responses;
        sum.waited_us += connections.waited_us;
        sum.waiting += connections.waiting;
    }
}

impl WatchBaseline {
    /// Adds the calls to the endpoints of one watch to `service`, its part of the traffic summary:
    /// the totals, and a row for each endpoint with something to report.
    ///
    /// The endpoints' counters are cumulative. This reports their growth since the last summary,
    /// and stores the new baseline in `self`.
    fn report_growth(
        &mut self,
        snapshot: &Snapshot,
        mut period: Period,
        service: &mut ServiceCalls,
    ) {
        // A new `EjectionState` means that the service is watched anew. Endpoint keys then start
        // over, so the old baselines would be matched with the wrong endpoints.
        let mut previous = std::mem::take(&mut self.endpoints);
        let state = Arc::downgrade(snapshot.ejections());
        if !state.ptr_eq(&self.state) {
            previous.clear();
        }
        self.state = state;

        service.service = snapshot.service().to_string();
        let mut bad_calls = std::mem::take(&mut period.bad_calls);
        let mut times = std::mem::take(&mut period.times);
        let abandoned = std::mem::take(&mut period.abandoned);
        let retries = period.retries;
        service.calls += period.without_endpoint;
        service.errors += period.ended.errors;
        service.unanswered += period.ended.unanswered;
        add_details(period, snapshot, service);

        let mut rows = Vec::new();
        for member in snapshot.members() {
            let stats = member.stats();
            let mut row = EndpointCalls::default();
            row.ejected = stats.ejection_cause();

            // An endpoint that was never called needs no baseline.
            if stats.calls() > 0 {
                let mut baseline = previous.get(&stats.key()).copied().unwrap_or_default();
                let abandoned = abandoned.get(&stats.key().in_log()).copied();
                baseline.report_growth(member, abandoned.unwrap_or(0), &mut row, service);
                row.bad_calls = bad_calls.remove(&stats.key().in_log()).unwrap_or_default();
                row.routes = times.remove(&stats.key().in_log()).unwrap_or_default();
                self.endpoints.insert(stats.key(), baseline);
            }

            let has_calls = row.calls > 0 || row.errors + row.unanswered > 0 || row.bad.is_some();
            let has_details = !row.bad_calls.is_empty() || !row.routes.is_empty();
            if has_calls || has_details || row.ejected.is_some() {
                rows.push((row, member.endpoint()));
            }
        }

        service.calls = service.calls.saturating_sub(retries);

        // Only the first rows fit into a summary, so put the most important first: ejected
        // endpoints, then those with the most failures, then those with the most calls.
        rows.sort_unstable_by_key(|(row, _)| {
            (
                row.ejected.is_none(),
                Reverse(row.errors + row.unanswered),
                Reverse(row.calls),
            )
        });
        for (mut row, endpoint) in rows.into_iter().take(ENDPOINTS_MAX) {
            row.id = endpoint.id().to_owned();
            row.node = endpoint.node().to_owned();
            service.endpoints.push(row);
        }
    }
}

impl EndpointBaseline {
    /// Writes the attempts at an endpoint since the last summary into `row`, and adds them to the
    /// calls of `service`. The counters have the `abandoned` calls as unanswered.
    fn report_growth(
        &mut self,
        member: &Member,
        abandoned: u64,
        row: &mut EndpointCalls,
        service: &mut ServiceCalls,
    ) {
        let stats = member.stats();
        let (total_refused, total_bad) = stats.refused_and_bad();

        // A refusal is a failure of the service, and no call to the instance.
        let refusals = increase(&mut self.refused, total_refused);
        let unused = increase(&mut self.unused, stats.unused());
        row.calls = increase(&mut self.calls, stats.calls()).saturating_sub(refusals + unused);
        row.errors = increase(&mut self.errors, stats.errors());
        row.unanswered =
            increase(&mut self.unanswered, stats.unanswered()).saturating_sub(abandoned);
        service.calls += row.calls + refusals;

        // In a summary, a missing number of bad calls means that of the failed ones.
        let failed = row.errors + row.unanswered;
        let bad = increase(&mut self.bad, total_bad).saturating_sub(abandoned);
        if bad != failed {
            row.bad = Some(bad);
        }

        // The average is reported only for a period in which a call succeeded.
        let response_times = stats.response_times();
        if row.calls > failed {
            row.latency_us = response_times.mean();
        }
        row.typical_us = response_times.typical_since(&mut self.response_times_cursor);
    }
}

/// Waits until the next summary is due: after `pause_ms` less up to a tenth of jitter, or as soon
/// as `is_urgent` says so.
async fn pause(pause_ms: u32, is_urgent: impl Fn() -> bool) {
    let jitter_ms = fastrand::u32(..pause_ms / 10);
    let due = Instant::now() + Duration::from_millis((pause_ms - jitter_ms).into());

    while Instant::now() < due && !is_urgent() {
        tokio::time::sleep_until(due.min(Instant::now() + LOOK_EVERY)).await;
    }
}

fn bad_calls(snapshots: &[Arc<Snapshot>]) -> u64 {
    snapshots
        .iter()
        .map(|snapshot| snapshot.ejections().bad_calls())
        .sum()
}

/// Returns by how much a counter has grown, and remembers its new value.
fn increase(before: &mut u64, now: u64) -> u64 {
    now.saturating_sub(std::mem::replace(before, now))
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::traffic::{EjectionCause, SERVICES_MAX};

    use super::*;
    use crate::balance::{Balancer, PickRequest, Policy};
    use crate::endpoint::{Endpoint, Outcome};

    /// A service whose endpoints were called once each.
    fn called(service: &str, endpoints: u16) -> Arc<Snapshot> {
        let rows =
            (1..=endpoints).map(|port| Endpoint::new(&format!("e{port}"), "127.0.0.1", port));
        let snapshot = Snapshot::empty(service).next(rows, 1);
        for member in snapshot.members() {
            member.stats().load().begin();
        }
        Arc::new(snapshot)
    }

    #[test]
    fn a_call_is_in_one_summary() {
        let traffic = Traffic::default();
        let mut seen = HashMap::new();
        let web = [called("web", 3)];
        assert_eq!(traffic.summarize(&web, &mut seen).services[0].calls, 3);
        assert_eq!(traffic.summarize(&web, &mut seen).services, []);
        let watched_again = [called("web", 3)];
        assert_eq!(
            traffic.summarize(&watched_again, &mut seen).services[0].calls,
            3
        );
    }

    #[test]
    fn an_unused_pick_is_in_no_summary() {
        let rows = [Endpoint::new("web-1", "127.0.0.1", 1)];
        let web = Arc::new(Snapshot::empty("web").next(rows, 1));
        let balancer = Balancer::new(Policy::DX_HASH, Arc::clone(&web));
        drop(balancer.pick(&PickRequest::key(b"job-1")).unwrap());
        balancer.pick(&PickRequest::any()).unwrap().release();

        let summary = Traffic::default().summarize(&[web], &mut HashMap::new());
        assert_eq!(summary.services, []);
    }

    #[test]
    fn a_summary_is_bounded_and_keeps_totals_and_ejections() {
        let mut snapshots: Vec<_> = (0..SERVICES_MAX)
            .map(|number| called(&format!("s{number}"), 3))
            .collect();
        let large = called("large", 1000);
        large.stats(900).unwrap().record(Outcome::ConnectFailed);
        snapshots.push(large);
        let mut summary = Traffic::default().summarize(&snapshots, &mut HashMap::new());
        limit_size(&mut summary);
        assert_eq!((summary.services.len(), summary.omitted), (SERVICES_MAX, 1));
        assert_eq!(
            summary
                .services
                .iter()
                .map(|calls| calls.endpoints.len())
                .sum::<usize>(),
            ENDPOINTS_MAX
        );
        let large = &summary.services[0];
        assert_eq!(
            (large.calls, large.errors, large.endpoints[0].ejected),
            (1000, 1, Some(EjectionCause::Connect))
        );
    }
}
