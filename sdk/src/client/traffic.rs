//! Sends summaries of this client's calls to the registry, for the console and `callboard top`.
//!
//! A task reads the counters that calls keep anyway. It sends nothing while there are no calls, and
//! nothing to Consul.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::traffic::{
    Durations, ENDPOINTS_MAX, EndpointCalls, INTERVAL_MS, SERVICES_MAX, ServiceCalls,
    TrafficReceipt, TrafficSummary,
};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use crate::call::CallTotals;
use crate::catalog::Snapshot;
use crate::endpoint::{EjectionState, EndpointKey};
use crate::error::Error;
use crate::registry::{Api, Idempotency, decode, encode};

/// The caller name of a client that has no name and registers nothing.
const UNNAMED: &str = "unnamed";
/// The pause after a server refused a summary or does not know the route, in milliseconds.
const PAUSE_MAX_MS: u32 = 300_000;
/// How often the task looks for a reason to send a summary early.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The inputs of a summary other than the endpoints' counters.
#[derive(Default)]
pub(super) struct Traffic {
    /// The service that makes the calls.
    pub(super) caller: Arc<OnceLock<String>>,
    sources: Mutex<Vec<Source>>,
}

/// Counters of a service, with their values at the last summary.
struct Source {
    service: String,
    totals: Weak<dyn CallTotals>,
    without_endpoint: u64,
    durations: Durations,
}

/// The counters of a service's endpoints at the last summary. Holds no endpoint, because one that
/// has left counts as ejected until it is dropped.
#[derive(Default)]
struct Seen {
    /// The service state that the endpoint keys belong to. Keys restart when the service is
    /// watched again.
    state: Weak<EjectionState>,
    endpoints: HashMap<EndpointKey, [u64; 6]>,
}

impl Traffic {
    pub(super) fn new(caller: Option<String>) -> Self {
        Self {
            caller: Arc::new(caller.map(OnceLock::from).unwrap_or_default()),
            sources: Mutex::default(),
        }
    }

    /// Includes counters in the summaries for as long as they exist.
    pub(super) fn add(&self, service: &str, totals: Weak<dyn CallTotals>) {
        let mut sources = self.sources.lock();
        sources.retain(|source| source.totals.strong_count() > 0);
        sources.push(Source {
            service: service.to_owned(),
            totals,
            without_endpoint: 0,
            durations: [0; 16],
        });
    }

    /// Sends summaries until it is dropped.
    pub(super) async fn run(
        self: Arc<Self>,
        api: Arc<Api>,
        snapshots: impl Fn() -> Vec<Arc<Snapshot>>,
    ) {
        let process = format!("{:016x}", fastrand::u64(..));
        let mut seen = HashMap::new();
        let mut since = Instant::now();
        let mut pause = INTERVAL_MS;
        let mut was_idle = true;
        let bad_calls = || {
            snapshots()
                .iter()
                .map(|snapshot| snapshot.ejections().bad_calls())
                .sum::<u64>()
        };
        let mut reported = 0;
        let mut was_calm = true;
        loop {
            let due = Instant::now()
                + Duration::from_millis((pause - fastrand::u32(..pause / 10)).into());
            // The first bad call is reported early, so that other callers are warned, unless the
            // leader asks for less.
            while Instant::now() < due
                && !(was_calm && pause == INTERVAL_MS && bad_calls() > reported)
            {
                tokio::time::sleep_until(due.min(Instant::now() + LOOK_EVERY)).await;
            }
            was_calm = increase(&mut reported, bad_calls()) == 0;
            let mut summary = self.summarize(&snapshots(), &mut seen);
            summary.process.clone_from(&process);
            summary.period_ms = u32::try_from(since.elapsed().as_millis())
                .unwrap_or(u32::MAX)
                .max(1);
            since = Instant::now();
            // One empty summary says that the calls have ended.
            let is_idle = summary.services.is_empty();
            if std::mem::replace(&mut was_idle, is_idle) && is_idle
                || !api.transport.is_callboard(api.request_timeout).await
            {
                continue;
            }
            match send(&api, &summary).await {
                Ok(receipt) => pause = receipt.next_ms.clamp(INTERVAL_MS, PAUSE_MAX_MS),
                Err(error) => {
                    let refusals = [StatusCode::NOT_FOUND, StatusCode::FORBIDDEN];
                    if matches!(&error, Error::Status { status, .. } if refusals.contains(status)) {
                        pause = PAUSE_MAX_MS;
                    }
                    debug!(error = %error, pause_ms = pause, "traffic summary not delivered");
                }
            }
        }
    }

    fn summarize(
        &self,
        snapshots: &[Arc<Snapshot>],
        seen: &mut HashMap<usize, Seen>,
    ) -> TrafficSummary {
        let mut summary = TrafficSummary::default();
        summary.caller = self.caller.get().map_or(UNNAMED, String::as_str).to_owned();
        let mut before = std::mem::take(seen);
        let mut services: BTreeMap<String, ServiceCalls> = BTreeMap::new();
        // A service has two watches if it is called through the mesh.
        for snapshot in snapshots {
            let watch = Arc::as_ptr(snapshot.ejections()).addr();
            let calls = services
                .entry(snapshot.service().to_ascii_lowercase())
                .or_default();
            seen.entry(watch)
                .or_insert(before.remove(&watch).unwrap_or_default())
                .advance(snapshot, calls);
        }
        for mut calls in services.into_values() {
            self.sources
                .lock()
                .iter_mut()
                .for_each(|source| source.advance(&mut calls));
            if calls.calls > 0 || calls.errors + calls.unanswered > 0 {
                summary.services.push(calls);
            }
        }
        summary
            .services
            .sort_unstable_by_key(|calls| Reverse(calls.calls));
        summary.omitted = summary.services.len().saturating_sub(SERVICES_MAX) as u32;
        summary.services.truncate(SERVICES_MAX);
        let each = ENDPOINTS_MAX / summary.services.len().max(1);
        summary
            .services
            .iter_mut()
            .for_each(|calls| calls.endpoints.truncate(each));
        summary
    }
}

impl Source {
    /// Adds what was counted since the last summary, if the calls are those of its service.
    fn advance(&mut self, calls: &mut ServiceCalls) {
        if self.service.eq_ignore_ascii_case(&calls.service)
            && let Some(totals) = self.totals.upgrade()
        {
            let failed = increase(&mut self.without_endpoint, totals.without_endpoint());
            calls.calls += failed;
            calls.errors += failed;
            for (bucket, now) in totals.durations().into_iter().enumerate() {
                calls.durations[bucket] += increase(&mut self.durations[bucket], now);
            }
        }
    }
}

impl Seen {
    /// Adds the calls since the last summary, with ejected endpoints first, then the failing and
    /// the most called.
    fn advance(&mut self, snapshot: &Snapshot, service: &mut ServiceCalls) {
        let mut before = std::mem::take(&mut self.endpoints);
        if !std::mem::replace(&mut self.state, Arc::downgrade(snapshot.ejections()))
            .ptr_eq(&self.state)
        {
            before.clear();
        }
        let mut listed = Vec::new();
        service.service = snapshot.service().to_string();
        snapshot
            .ejections()
            .failures
            .drain_into(&mut service.failures);
        for member in snapshot.members() {
            let stats = member.stats();
            let mut row = EndpointCalls::default();
            row.ejected = stats.ejection_cause();
            if stats.calls() > 0 {
                let [
                    mut calls,
                    mut errors,
                    mut unanswered,
                    mut refused,
                    mut bad,
                    mut timed,
                ] = before.get(&stats.key()).copied().unwrap_or_default();
                let totals = stats.refused_and_bad();
                // A refusal is a failure of the service, and no call to the instance.
                let refusals = increase(&mut refused, totals.0);
                service.calls += refusals;
                service.errors += refusals;
                row.calls = increase(&mut calls, stats.calls()).saturating_sub(refusals);
                row.errors = increase(&mut errors, stats.errors());
                row.unanswered = increase(&mut unanswered, stats.unanswered());
                row.bad = Some(increase(&mut bad, totals.1))
                    .filter(|bad| *bad != row.errors + row.unanswered);
                row.latency_us = stats
                    .response_times()
                    .mean()
                    .filter(|_| row.calls > row.errors + row.unanswered);
                row.typical_us = stats.response_times().typical_since(&mut timed);
                self.endpoints.insert(
                    stats.key(),
                    [calls, errors, unanswered, refused, bad, timed],
                );
            }
            service.calls += row.calls;
            service.errors += row.errors;
            service.unanswered += row.unanswered;
            if row.calls > 0
                || row.errors + row.unanswered > 0
                || row.bad.is_some()
                || row.ejected.is_some()
            {
                listed.push((row, member.endpoint()));
            }
        }
        listed.sort_unstable_by_key(|(row, _)| {
            (
                row.ejected.is_none(),
                Reverse(row.errors + row.unanswered),
                Reverse(row.calls),
            )
        });
        for (mut row, endpoint) in listed.into_iter().take(ENDPOINTS_MAX) {
            row.id = endpoint.id().to_owned();
            row.node = endpoint.node().to_owned();
            service.endpoints.push(row);
        }
    }
}

fn increase(before: &mut u64, now: u64) -> u64 {
    now.saturating_sub(std::mem::replace(before, now))
}

async fn send(api: &Api, summary: &TrafficSummary) -> Result<TrafficReceipt, Error> {
    let target = api.target("/v1/traffic", &ReadOptions::default());
    let body = encode("PUT /v1/traffic", summary)?;
    let (doing, response) = api
        .call(&Method::PUT, &target, body, Idempotency::Safe)
        .await?;
    decode(&doing, &response.body)
}

#[cfg(test)]
mod tests {
    use callboard_proto::api::traffic::EjectionCause;

    use super::*;
    use crate::endpoint::{Endpoint, Outcome};

    /// A service whose endpoints were called once each.
    fn called(service: &str, endpoints: u16) -> Arc<Snapshot> {
        let rows =
            (1..=endpoints).map(|port| Endpoint::new(&format!("e{port}"), "127.0.0.1", port));
        let snapshot = Snapshot::empty(service).next(rows, 1);
        snapshot
            .members()
            .iter()
            .for_each(|member| member.stats().load().begin());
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
    fn a_summary_is_bounded_and_keeps_totals_and_ejections() {
        let mut snapshots: Vec<_> = (0..SERVICES_MAX)
            .map(|number| called(&format!("s{number}"), 3))
            .collect();
        let large = called("large", 1000);
        large.stats(900).unwrap().record(Outcome::ConnectFailed);
        snapshots.push(large);
        let summary = Traffic::default().summarize(&snapshots, &mut HashMap::new());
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
