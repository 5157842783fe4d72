//! One service as the sidecar calls it: the SDK's balancer and HTTP service, with metrics.
//!
//! [`Upstream`] is shared by all workers; [`WorkerUpstream`] is one worker's part, with connections on that worker's
//! runtime. This module selects the protocol and the hash key; selection, pooling and retries are the SDK's. Opened by
//! `directory`.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use callboard::balance::{self, Balancer, BalancerSettings, SlowStart, hash};
use callboard::call::{
    BreakerSettings, CallStats, CallTotals, HedgeSettings, HttpService, HttpSettings, LimitSettings, ResponseBody,
    RetryBudget, RetryPolicy,
};
use callboard::catalog::Snapshot;
use callboard::endpoint::Health;
use callboard::http::{PoolSettings, Protocol as PoolProtocol};
use callboard_proto::api::traffic::Durations;
use http::Request;

use super::catalog_feed::CatalogFeed;
use crate::config::{CallConfig, Hash, HashBy, Policy, Protocol, ProxyProtocol, Timeouts};
use crate::forward::failure::Failure;
use crate::forward::request_body::RequestBody;
use crate::telemetry::metrics::{self, Counters, InstanceView, UpstreamView};

/// The body of an instance's response.
pub(crate) type UpstreamBody = ResponseBody<RequestBody>;

/// The settings of an upstream.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// The protocol of its instances.
    pub(crate) protocol: Protocol,
    /// The balancing policy.
    pub(crate) policy: Policy,
    /// Whether `/ready` reports success while there is no instance.
    pub(crate) start_empty: bool,
    /// How calls are balanced, repeated and limited.
    pub(crate) calls: CallConfig,
}

impl Settings {
    /// Converts the settings to those of the SDK's balancer. With `tag` only instances that have it are called.
    pub(crate) fn balancing(&self, tag: Option<&str>) -> BalancerSettings {
        let policy = sdk_policy(&self.policy);
        let policy = match self.calls.load_max {
            Some(share) => policy.bounded(share),
            None => policy,
        };
        let mut settings = BalancerSettings::new(policy).panic_threshold(self.calls.panic_threshold.into());
        if let Some(size) = self.calls.subset {
            settings = settings.subset(size);
        }
        if let Some(window) = self.calls.slow_start {
            settings = settings.slow_start(SlowStart { window, ..SlowStart::default() });
        }
        match tag {
            None => settings,
            Some(tag) => {
                let wanted = tag.to_owned();
                settings.only(&format!("tag {tag}"), move |endpoint| {
                    endpoint.tags().iter().any(|given| given.eq_ignore_ascii_case(&wanted))
                })
            }
        }
    }

    /// Converts the settings to those of the SDK's calls.
    fn calling(&self, protocol: PoolProtocol, timeouts: &Timeouts) -> HttpSettings {
        let calls = &self.calls;
        HttpSettings {
            pool: PoolSettings {
                protocol,
                connect_timeout: timeouts.connect,
                idle_timeout: POOL_IDLE,
                ..PoolSettings::default()
            },
            response_timeout: Some(timeouts.response_header),
            retry: RetryPolicy {
                attempts_max: calls.attempts.into(),
                on_statuses: calls.retry_statuses.clone(),
                any_method: calls.retry_any_method,
                per_try_timeout: timeouts.per_try,
                ..RetryPolicy::default()
            },
            hedge: calls.hedge.then(HedgeSettings::default),
            limit: calls.adaptive_limit.then(LimitSettings::default),
            breaker: BreakerSettings {
                requests_max: calls.requests_max,
                connections_max: calls.connections_max,
                pending_max: calls.pending_max,
            },
            ..HttpSettings::default()
        }
    }
}

/// Makes the client of a service: one that follows the registry's rules, where there is a registry.
pub(crate) type MakeService<'a> =
    dyn Fn(HttpSettings, Arc<RetryBudget>) -> Result<HttpService<RequestBody>, callboard::Error> + 'a;

/// One service, shared by all workers.
pub(crate) struct Upstream {
    /// The service's name in messages and metrics, with tag and datacenter if given.
    pub(crate) label: String,
    /// Selects instances.
    pub(crate) balancer: Balancer,
    /// Time limits.
    pub(crate) timeouts: Timeouts,
    is_application: bool,
    settings: Settings,
    feed: CatalogFeed,
    budget: Arc<RetryBudget>,
    counters: Arc<[Counters]>,
    /// The SDK's statistics, one for each protocol of each worker.
    calls: Mutex<Vec<Arc<CallStats>>>,
    used: AtomicU64,
    discovered: AtomicBool,
    retired: AtomicBool,
}

impl Upstream {
    /// Combines a balancer with the source of its updates.
    pub(crate) fn new(
        label: String,
        balancer: Balancer,
        feed: CatalogFeed,
        settings: Settings,
        timeouts: Timeouts,
        workers: usize,
    ) -> Upstream {
        let calls = &settings.calls;
        let timeouts = Timeouts {
            connect: calls.connect_timeout.unwrap_or(timeouts.connect),
            response_header: calls.response_timeout.unwrap_or(timeouts.response_header),
            per_try: calls.try_timeout.or(timeouts.per_try),
            ..timeouts
        };
        let budget = RetryBudget::new(f64::from(calls.retry_share) / 100.0, calls.retries_per_second);
        Upstream {
            label,
            balancer,
            timeouts,
            is_application: false,
            settings,
            feed,
            budget: Arc::new(budget),
            counters: (0..workers).map(|_| Counters::default()).collect(),
            calls: Mutex::default(),
            used: AtomicU64::new(0),
            discovered: AtomicBool::new(false),
            retired: AtomicBool::new(false),
        }
    }

    /// Returns whether instances are called over mutual TLS with certificates of the registry's CA.
    pub(crate) fn uses_mesh(&self) -> bool {
        self.settings.calls.mesh
    }

    /// Declares that this is the local application behind the inbound port.
    pub(crate) fn into_application(self) -> Upstream {
        Upstream { is_application: true, ..self }
    }

    /// Returns whether this is the local application behind the inbound port.
    pub(crate) fn is_application(&self) -> bool {
        self.is_application
    }

    /// Returns whether the upstream is raw TCP.
    pub(crate) fn is_tcp(&self) -> bool {
        self.settings.protocol == Protocol::Tcp
    }

    /// Returns whether a client that does not speak HTTP is connected to an instance as it is.
    pub(crate) fn detects_tcp(&self) -> bool {
        self.settings.protocol == Protocol::Auto && !self.uses_mesh()
    }

    /// The header that begins raw connections to instances.
    pub(crate) fn proxy_protocol(&self) -> Option<ProxyProtocol> {
        self.settings.calls.send_proxy_protocol
    }

    /// Waits until the catalog has reported the service, at most for `timeouts.discover`.
    async fn wait_until_discovered(&self) {
        if self.discovered.load(Relaxed) {
            return;
        }
        if self.balancer.snapshot().generation() == 0 {
            // After the timeout the pick fails with the more helpful error: no endpoint known, index 0.
            let _ = tokio::time::timeout(self.timeouts.discover, self.feed.first(&self.balancer)).await;
        }
        if self.balancer.snapshot().generation() > 0 {
            self.discovered.store(true, Relaxed);
        }
    }

    /// Returns whether the catalog has reported the service.
    pub(crate) fn is_discovered(&self) -> bool {
        self.discovered.load(Relaxed)
    }

    /// The reason why this upstream is not ready, if it is not.
    pub(crate) fn unready(&self) -> Option<String> {
        let snapshot = self.balancer.snapshot();
        (!self.settings.start_empty && snapshot.eligible_len() == 0).then(|| {
            let known = snapshot.members().len();
            format!("upstream {}: no healthy instance ({known} known, index {})", self.label, snapshot.index())
        })
    }

    /// The values for `/metrics`.
    pub(crate) fn view(&self) -> UpstreamView {
        let snapshot = self.balancer.snapshot();
        let healthy = u64::from(snapshot.eligible_len());
        UpstreamView {
            service: self.label.clone(),
            counters: Arc::clone(&self.counters),
            healthy,
            unhealthy: snapshot.members().len() as u64 - healthy,
            aside: snapshot.ejected_len() as u64,
            ejections: snapshot.ejections().ejections(),
            instances: self.instances(),
            calls: self
                .calls
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .iter()
                .map(|calls| calls.counts())
                .collect(),
            age: self.feed.age().unwrap_or_else(|| self.balancer.age()),
        }
    }

    /// Describes every instance.
    pub(crate) fn instances(&self) -> Vec<InstanceView> {
        let snapshot = self.balancer.snapshot();
        let now = snapshot.ejections().clock().coarse();
        let instances = snapshot.members().iter().map(|member| {
            let (stats, endpoint) = (member.stats(), member.endpoint());
            InstanceView {
                id: endpoint.id().to_owned(),
                address: endpoint.authority().to_owned(),
                health: match endpoint.health() {
                    Health::Passing => "passing",
                    Health::Warning => "warning",
                    Health::Critical => "critical",
                },
                ejected: stats.is_ejected(now),
                failures_in_row: stats.failures_in_row(),
                in_flight: stats.in_flight(),
                requests: stats.calls(),
                failures: stats.failures(),
                unanswered: stats.unanswered(),
                latency_ms: f64::from(stats.latency().average()) / 1e3,
            }
        });
        instances.collect()
    }

    /// Records a use at a time of the caller's clock.
    pub(crate) fn touch(&self, now: u64) {
        // Every worker writes this cache line, so it is written once per tick only.
        if self.used.load(Relaxed) != now {
            self.used.store(now, Relaxed);
        }
    }

    /// The time of the last use, by the caller's clock.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// Closes the upstream. Workers drop their parts and ask the directory again.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Relaxed);
    }

    /// Returns whether the upstream was closed.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Relaxed)
    }

    /// Returns whether no instance is listed under the name.
    pub(crate) fn is_empty(&self) -> bool {
        self.balancer.snapshot().members().is_empty()
    }

    /// Returns the hash for a policy that needs one.
    pub(crate) fn hash_of<B>(&self, request: &Request<B>, client: IpAddr) -> Option<u64> {
        let Policy::Hash(_, by) = &self.settings.policy else { return None };
        match by {
            HashBy::Header(name) => request.headers().get(name).map(|value| hash::key(value.as_bytes())),
            HashBy::Path => Some(hash::key(request.uri().path().as_bytes())),
            HashBy::Source => Some(source_hash(client)),
        }
    }

    /// Returns the hash for a raw connection, of which only the client address is known.
    pub(crate) fn hash_of_client(&self, client: IpAddr) -> Option<u64> {
        matches!(&self.settings.policy, Policy::Hash(..)).then(|| source_hash(client))
    }
}

impl CallTotals for Upstream {
    fn without_endpoint(&self) -> u64 {
        // The SDK counts HTTP requests itself.
        if self.is_tcp() { metrics::failures(&self.counters, Failure::NoEndpoint) } else { 0 }
    }

    fn durations(&self) -> Durations {
        metrics::durations(&self.counters)
    }
}

fn source_hash(client: IpAddr) -> u64 {
    match client {
        IpAddr::V4(address) => hash::key(&address.octets()),
        IpAddr::V6(address) => hash::key(&address.octets()),
    }
}

/// Converts the setting to the SDK's policy.
pub(crate) fn sdk_policy(policy: &Policy) -> balance::Policy {
    match policy {
        Policy::RoundRobin => balance::Policy::RoundRobin,
        Policy::Weighted => balance::Policy::SmoothWeighted,
        Policy::Random => balance::Policy::Random,
        Policy::LeastRequest => balance::Policy::LEAST_REQUEST,
        Policy::PeakEwma => balance::Policy::PeakEwma,
        Policy::Prequal => balance::Policy::PREQUAL,
        Policy::Hash(Hash::Slots, _) => balance::Policy::DX_HASH,
        Policy::Hash(Hash::Ring, _) => balance::Policy::RING_HASH,
        Policy::Hash(Hash::Maglev, _) => balance::Policy::Maglev,
    }
}

/// Returns whether every instance declares HTTP/2. An instance that does not could not read the request.
fn all_speak_http2(snapshot: &Snapshot) -> bool {
    let says = |value: &String| matches!(value.as_str(), "h2" | "http2" | "h2c" | "grpc");
    !snapshot.members().is_empty()
        && snapshot.members().iter().all(|member| member.endpoint().meta().get("protocol").is_some_and(says))
}

/// One worker's part of an upstream.
pub(crate) struct WorkerUpstream {
    /// The shared part.
    pub(crate) upstream: Arc<Upstream>,
    worker: usize,
    http1: HttpService<RequestBody>,
    http2: HttpService<RequestBody>,
    /// The generation of the snapshot that `is_http2` was derived from.
    protocol_generation: AtomicU64,
    is_http2: AtomicBool,
    /// Whether the service and its rules are known.
    has_rules: AtomicBool,
}

/// Idle connections are closed earlier than most servers would close them: usually after 60 s or more. The SDK's
/// transparent retry covers Node.js, which closes after 5 s.
const POOL_IDLE: Duration = Duration::from_secs(20);

impl WorkerUpstream {
    /// Creates the part of worker number `worker`.
    pub(crate) fn new(
        upstream: Arc<Upstream>,
        worker: usize,
        make: &MakeService<'_>,
    ) -> Result<WorkerUpstream, callboard::Error> {
        let service =
            |protocol| make(upstream.settings.calling(protocol, &upstream.timeouts), Arc::clone(&upstream.budget));
        let (http1, http2) = (service(PoolProtocol::Http1)?, service(PoolProtocol::Http2)?);
        let mut calls = upstream.calls.lock().unwrap_or_else(PoisonError::into_inner);
        for stats in [&http1, &http2].map(HttpService::stats) {
            // The SDK may count the calls of one service together.
            if !calls.iter().any(|known| Arc::ptr_eq(known, stats)) {
                calls.push(Arc::clone(stats));
            }
        }
        drop(calls);
        Ok(WorkerUpstream {
            upstream,
            worker,
            http1,
            http2,
            protocol_generation: AtomicU64::new(u64::MAX),
            is_http2: AtomicBool::new(false),
            has_rules: AtomicBool::new(false),
        })
    }

    /// Waits until the catalog has reported the service and the rules for it, at most for `timeouts.discover`.
    #[inline]
    pub(crate) async fn wait_until_discovered(&self) {
        if !self.has_rules.load(Relaxed) {
            Box::pin(self.discover()).await;
        }
    }

    async fn discover(&self) {
        self.upstream.wait_until_discovered().await;
        let timeout = self.upstream.timeouts.discover;
        // After the timeout calls go to the service itself until the rules are known.
        let known = self.http1.rules_known(timeout).await && self.http2.rules_known(timeout).await;
        let discovered = self.upstream.discovered.load(Relaxed);
        self.has_rules.store(known && discovered, Relaxed);
    }

    /// The counters that only this worker writes.
    #[inline]
    pub(crate) fn counters(&self) -> &Counters {
        &self.upstream.counters[self.worker]
    }

    /// The service to send a request with, and whether it speaks HTTP/2.
    #[inline]
    pub(crate) fn http(&self, upgrades: bool) -> (&HttpService<RequestBody>, bool) {
        let is_http2 = match self.upstream.settings.protocol {
            Protocol::Http2 => true,
            // An upgrade needs HTTP/1.1; an instance with HTTP/2 only will refuse it.
            Protocol::Http1 | Protocol::Tcp => false,
            Protocol::Auto => !upgrades && self.prefers_http2(),
        };
        if is_http2 { (&self.http2, true) } else { (&self.http1, false) }
    }

    /// Whether the instances' metadata selects HTTP/2; recomputed when the snapshot has changed.
    fn prefers_http2(&self) -> bool {
        let snapshot = self.upstream.balancer.snapshot();
        if self.protocol_generation.load(Relaxed) != snapshot.generation() {
            self.is_http2.store(all_speak_http2(&snapshot), Relaxed);
            self.protocol_generation.store(snapshot.generation(), Relaxed);
        }
        self.is_http2.load(Relaxed)
    }

    /// Closes connections to removed instances.
    pub(crate) fn close_stale_connections(&self) {
        let snapshot = self.upstream.balancer.snapshot();
        let keys: std::collections::HashSet<_> = snapshot.members().iter().map(|member| member.stats().key()).collect();
        self.http1.pool().retain(|key| keys.contains(key));
        self.http2.pool().retain(|key| keys.contains(key));
    }
}
