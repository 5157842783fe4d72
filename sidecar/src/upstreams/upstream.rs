//! One service as the sidecar calls it: the SDK's balancer and HTTP service, with metrics.
//!
//! [`Upstream`] is shared by all workers; [`WorkerUpstream`] is one worker's part, with connections
//! on that worker's runtime. This module selects the protocol and the hash key; selection, pooling
//! and retries are the SDK's. Opened by `directory`.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use callboard::Error as SdkError;
use callboard::balance::{BalancerSettings, EndpointFilter, PickRequest, SlowStart, hash};
use callboard::call::{
    BreakerSettings, Connector, HedgeSettings, HttpService, HttpSettings, LimitSettings,
    ResponseBody, RetryBudget, RetryPolicy, RulesState,
};
use callboard::http::{Dialer, PoolSettings, Protocol as PoolProtocol, Tls};
use callboard::internal::call::{Declared, DeclaredProtocol, ServedLog};
use callboard::internal::watch::Declarations;
use callboard::internal::{HttpServiceExt as _, SnapshotExt as _};
use callboard::watch::{Member, Watch};
use http::Request;
use parking_lot::RwLock;

use super::targets::Targets;
use crate::clients::request_body::RequestBody;
use crate::config::{CallConfig, HashBy, Policy, Protocol, ProxyProtocol, Timeouts};
use crate::telemetry::metrics::{Counters, UpstreamView};
use crate::telemetry::record::INBOUND_PREFIX;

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
    /// TLS to instances that have certificates of their own.
    pub(crate) tls: Option<Tls>,
    /// How calls are balanced, repeated and limited.
    pub(crate) calls: CallConfig,
}

impl Settings {
    /// Converts the settings to those of the SDK's balancer. `only` selects the instances.
    pub(crate) fn balancing(&self, only: Option<EndpointFilter>) -> BalancerSettings {
        let mut policy = self.policy.algorithm();
        if let Some(percent) = self.calls.load_max {
            policy = policy.bounded(percent);
        }

        let mut settings =
            BalancerSettings::new(policy).panic_threshold(self.calls.panic_threshold.into());
        settings.zone.clone_from(&self.calls.zone);
        if let Some(size) = self.calls.subset {
            settings = settings.subset(size);
        }
        if let Some(window) = self.calls.slow_start {
            settings = settings.slow_start(SlowStart {
                window,
                ..SlowStart::default()
            });
        }
        settings.only = only;
        settings
    }

    /// Builds the settings of the SDK's HTTP client for this upstream: its connection pool for
    /// `protocol`, timeouts, retries, hedging and circuit breaker.
    fn http_settings(&self, protocol: PoolProtocol, timeouts: &Timeouts) -> HttpSettings {
        let calls = &self.calls;
        // `idle_timeout` also applies to tunnels, where zero means no limit. A pooled HTTP
        // connection is idle for at most `POOL_IDLE` in any case, so that it closes before most
        // servers close it.
        let idle_timeout = match calls.idle_timeout {
            Some(time) if !time.is_zero() => time.min(POOL_IDLE),
            _ => POOL_IDLE,
        };

        HttpSettings {
            pool: PoolSettings::default()
                .protocol(protocol)
                .dialer(self.tls.clone().map_or(Dialer::Tcp, Dialer::Tls))
                .connect_timeout(timeouts.connect)
                .idle_timeout(idle_timeout),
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
            overload_limit: calls.overload_limit,
            wait_for_restart: calls.wait_for_restart,
            breaker: BreakerSettings::default()
                .requests_max(calls.requests_max)
                .connections_max(calls.connections_max)
                .pending_max(calls.pending_max),
            ..HttpSettings::default()
        }
    }
}

/// Makes the client of a service: one that follows the registry's rules, where there is a registry.
pub(crate) type MakeService<'a> =
    dyn Fn(HttpSettings, Arc<RetryBudget>) -> Result<HttpService<RequestBody>, SdkError> + 'a;

/// One service, shared by all workers.
pub(crate) struct Upstream {
    /// The service's name in messages and metrics, with tag and datacenter if given.
    pub(crate) label: String,
    /// Opens TCP connections to instances.
    pub(crate) connector: Connector,
    /// Time limits.
    pub(crate) timeouts: Timeouts,
    is_application: bool,
    /// For the local application: its calls that their callers do not report. None without a
    /// registry.
    served: Option<Arc<ServedLog>>,
    settings: Settings,
    /// Keeps the service watched.
    watch: Watch,
    /// None without a registry.
    declarations: Option<Declarations>,
    counters: Arc<[Counters]>,
    /// For each worker, the clients for HTTP/1.1 and HTTP/2. There is at least one worker.
    services: Vec<[HttpService<RequestBody>; 2]>,
    last_used_tick: AtomicU64,
    retired: AtomicBool,
}

impl Upstream {
    /// Builds an upstream: a service that the sidecar calls. `make_client` is called twice for each
    /// worker, to build its SDK clients for HTTP/1.1 and for HTTP/2.
    ///
    /// `watch` keeps the instances current. `declarations` has the protocols that services declare
    /// in `service-defaults`. `timeouts` are the global ones, which `settings` can override.
    pub(crate) fn new(
        label: String,
        watch: Watch,
        declarations: Option<Declarations>,
        settings: Settings,
        timeouts: Timeouts,
        workers: usize,
        make_client: &MakeService<'_>,
    ) -> Result<Upstream, SdkError> {
        let calls = &settings.calls;
        let timeouts = Timeouts {
            connect: calls.connect_timeout.unwrap_or(timeouts.connect),
            response_header: calls.response_timeout.unwrap_or(timeouts.response_header),
            per_try: calls.try_timeout.or(timeouts.per_try),
            tunnel_idle: calls.idle_timeout.unwrap_or(timeouts.tunnel_idle),
            keepalive: calls.keepalive.unwrap_or(timeouts.keepalive),
            removed_grace: calls.removed_grace.unwrap_or(timeouts.removed_grace),
            ..timeouts
        };

        // Each worker has connections of its own, but all share one retry budget.
        let budget = Arc::new(RetryBudget::new(
            f64::from(calls.retry_share) / 100.0,
            calls.retries_per_second,
        ));
        let mut services = Vec::with_capacity(workers);
        for _ in 0..workers.max(1) {
            let http1 = settings.http_settings(PoolProtocol::Http1, &timeouts);
            let http2 = settings.http_settings(PoolProtocol::Http2, &timeouts);
            services.push([
                make_client(http1, Arc::clone(&budget))?,
                make_client(http2, Arc::clone(&budget))?,
            ]);
        }

        Ok(Upstream {
            label,
            // Raw TCP connections use no pool, so the connector of any one client serves all
            // workers.
            connector: services[0][0].connector(),
            timeouts,
            is_application: false,
            served: None,
            settings,
            watch,
            declarations,
            counters: services.iter().map(|_| Counters::default()).collect(),
            services,
            last_used_tick: AtomicU64::new(0),
            retired: AtomicBool::new(false),
        })
    }

    /// Creates a part for each worker.
    pub(crate) fn per_worker(self: &Arc<Upstream>) -> Vec<Arc<WorkerUpstream>> {
        let handles = (0..self.services.len()).map(|worker| WorkerUpstream {
            shared: Arc::clone(self),
            worker,
            port: OnceLock::new(),
            // The registry knows the local application by its name without the prefix.
            declared: DeclaredProtocol::new(self.declarations.clone())
                .without_prefix(INBOUND_PREFIX),
            knows_protocol: AtomicBool::new(!self.detects_tcp()),
        });
        handles.map(Arc::new).collect()
    }

    /// Declares that this is the local application behind the inbound port.
    pub(crate) fn into_application(self, served: Option<Arc<ServedLog>>) -> Upstream {
        Upstream {
            // The client of a TCP connection counts as connected already, and cannot go elsewhere. So it
            // waits for a place in a full accept queue as long as a request does for its response.
            connector: self.connector.timeout(self.timeouts.response_header),
            is_application: true,
            served,
            ..self
        }
    }

    /// Returns the log of served calls, if this is the local application.
    #[inline]
    pub(crate) fn served(&self) -> Option<&Arc<ServedLog>> {
        self.served.as_ref()
    }

    /// Returns whether this is the local application behind the inbound port.
    pub(crate) fn is_application(&self) -> bool {
        self.is_application
    }

    /// Returns whether its instances are called over TLS with certificates of their own.
    pub(crate) fn has_own_tls(&self) -> bool {
        self.settings.tls.is_some()
    }

    /// Returns whether a client that does not speak HTTP is connected to an instance as it is.
    pub(crate) fn detects_tcp(&self) -> bool {
        matches!(self.settings.protocol, Protocol::Auto | Protocol::Http)
    }

    /// The header that begins raw connections to instances.
    pub(crate) fn proxy_protocol(&self) -> Option<ProxyProtocol> {
        self.settings.calls.send_proxy_protocol
    }

    /// Returns the instances that the selection and the rules lead to.
    pub(crate) fn targets(&self) -> Targets {
        let service = &self.services[0][0];
        Targets::new(
            !matches!(service.rules(), Some(RulesState::Unknown)),
            service.targets(),
        )
    }

    /// Returns the number of requests and connections that its instances are serving.
    pub(crate) fn in_flight(&self) -> u64 {
        self.targets()
            .members()
            .map(|(.., member)| member.stats().in_flight())
            .sum()
    }

    /// The reason why this upstream is not ready, if it is not.
    pub(crate) fn unready(&self) -> Option<String> {
        if self.settings.start_empty {
            return None;
        }

        let targets = self.targets();
        let label = &self.label;
        if targets
            .active()
            .any(|member| is_healthy(member) || is_last_resort(member))
        {
            if targets.is_known {
                return None;
            }
            return Some(format!(
                "upstream {label}: waiting for the registry's rules"
            ));
        }

        if let Some(hidden) = targets.hidden() {
            return Some(format!("upstream {label}: {hidden}"));
        }

        let known = targets.members().count();
        let index = targets.index();
        let error = self.watch.error().map(|error| error.to_string());
        let cause = error.or_else(|| targets.exclusion());
        let cause = cause.map(|it| format!(": {it}")).unwrap_or_default();
        Some(format!(
            "upstream {label}: no healthy instance ({known} known, index {index}){cause}"
        ))
    }

    /// Takes a snapshot of this upstream for `/metrics`: the states of its instances, its call
    /// counters, and the age of its catalog data.
    pub(crate) fn view(&self) -> UpstreamView {
        // Rules may send calls to several targets, such as subsets. `instances` and `members` both
        // list the instances of all of them: the first for display, the second with their health.
        let targets = self.targets();
        let instances = targets.instances();
        let healthy = targets
            .members()
            .filter(|(.., member)| is_healthy(member))
            .count();

        // Each worker has an SDK client for HTTP/1.1 and one for HTTP/2. Either all of them share
        // one set of counters, or each has its own. No set may be counted twice.
        let mut calls: Vec<_> = self
            .services
            .iter()
            .flatten()
            .map(HttpService::stats)
            .collect();
        calls.dedup_by(|a, b| Arc::ptr_eq(a, b));

        // The upstream of an inbound port is the local application. Its address comes from the
        // settings, so it is never out of date. A watch has no age while nothing is known, nor for
        // static endpoints.
        let age = if self.is_application {
            Duration::ZERO
        } else {
            self.watch
                .age()
                .unwrap_or_else(|| self.connector.balancer().age())
        };

        UpstreamView {
            service: self.label.clone(),
            counters: Arc::clone(&self.counters),
            healthy: healthy as u64,
            unhealthy: (instances.len() - healthy) as u64,
            ejected: instances.iter().filter(|instance| instance.ejected).count() as u64,
            ejections: targets
                .snapshots()
                .map(|snapshot| snapshot.ejections().ejections())
                .sum(),
            instances,
            calls: calls.iter().map(|calls| calls.counts()).collect(),
            age,
        }
    }

    /// Records a use at a tick of the worker's coarse clock.
    pub(crate) fn touch(&self, tick: u64) {
        // Every worker writes this cache line, so it is written once per tick only.
        if self.last_used_tick.load(Relaxed) != tick {
            self.last_used_tick.store(tick, Relaxed);
        }
    }

    /// Returns the tick of the last use.
    pub(crate) fn last_used_tick(&self) -> u64 {
        self.last_used_tick.load(Relaxed)
    }

    /// Closes the upstream. Workers drop their handles and ask the directory again.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Relaxed);
    }

    /// Returns whether the upstream was closed.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Relaxed)
    }

    /// Returns the hash for a policy that needs one.
    pub(crate) fn hash_of<B>(&self, request: &Request<B>, client: IpAddr) -> Option<u64> {
        let Policy::Hash(_, by) = &self.settings.policy else {
            return None;
        };
        match by {
            HashBy::Header(name) => request
                .headers()
                .get(name)
                .map(|value| hash::key(value.as_bytes())),
            HashBy::Path => Some(hash::key(request.uri().path().as_bytes())),
            HashBy::Source => Some(source_hash(client)),
        }
    }

    /// Returns what the balancer is asked for a raw connection, of which only the client address is
    /// known.
    pub(crate) fn pick_for(&self, client: IpAddr) -> PickRequest<'static> {
        match self.settings.policy {
            Policy::Hash(..) => PickRequest::hash(source_hash(client)),
            _ => PickRequest::any(),
        }
    }
}

fn source_hash(client: IpAddr) -> u64 {
    match client {
        IpAddr::V4(address) => hash::key(&address.octets()),
        IpAddr::V6(address) => hash::key(&address.octets()),
    }
}

fn is_healthy(member: &Member) -> bool {
    member.endpoint().weight_effective() > 0
}

fn is_last_resort(member: &Member) -> bool {
    member.endpoint().is_busy() || member.endpoint().is_silent()
}

/// One worker's part of an upstream.
pub(crate) struct WorkerUpstream {
    /// The part that all workers share.
    pub(crate) shared: Arc<Upstream>,
    worker: usize,
    /// The target of its port, which a reload may replace.
    port: OnceLock<Weak<RwLock<Arc<WorkerUpstream>>>>,
    declared: DeclaredProtocol,
    /// Whether the protocol is set, or the instances that decide it are known.
    knows_protocol: AtomicBool,
}

/// Idle connections are closed earlier than most servers would close them: usually after 60 s or
/// more. The SDK's transparent retry covers Node.js, which closes after 5 s.
const POOL_IDLE: Duration = Duration::from_secs(20);

impl WorkerUpstream {
    /// Notes the port that leads here.
    pub(crate) fn attach(&self, port: &Arc<RwLock<Arc<WorkerUpstream>>>) {
        self.port.get_or_init(|| Arc::downgrade(port));
    }

    /// Returns the upstream that the port leads to now; this one if it has no port.
    pub(super) fn current(&self) -> Arc<Upstream> {
        match self.port.get().and_then(Weak::upgrade) {
            Some(port) => Arc::clone(&port.read().shared),
            None => Arc::clone(&self.shared),
        }
    }

    /// Waits for the instances if their metadata selects the protocol. Otherwise the SDK's call
    /// waits for them.
    #[inline]
    pub(crate) async fn wait_for_protocol(&self) {
        if !self.knows_protocol.load(Relaxed) {
            self.knows_protocol
                .store(Box::pin(self.discover()).await, Relaxed);
        }
    }

    /// Waits for the instances and the rules, at most for `timeouts.discover`. Returns whether the
    /// instances are known.
    pub(crate) async fn discover(&self) -> bool {
        let [service, _] = &self.shared.services[self.worker];
        let rules = || service.rules_known(self.shared.timeouts.discover);
        tokio::select! {
            (is_known, _) = async { tokio::join!(service.balancer().ready(), rules()) } => is_known,
            // The rules may lead away from a service that the cache does not have.
            true = async { rules().await && self.shared.targets().is_known } => true,
        }
    }

    /// The counters that only this worker writes.
    #[inline]
    pub(crate) fn counters(&self) -> &Counters {
        &self.shared.counters[self.worker]
    }

    /// Returns the service to send a request with, and whether it speaks HTTP/2. The two flags
    /// describe the request, and count only if the settings leave the protocol open.
    #[inline]
    pub(crate) fn http_service(
        &self,
        wants_upgrade: bool,
        needs_http2: bool,
    ) -> (&HttpService<RequestBody>, bool) {
        let is_http2 = match self.shared.settings.protocol {
            Protocol::Http2 => true,
            // An upgrade needs HTTP/1.1; an instance with HTTP/2 only will refuse it.
            Protocol::Http1 | Protocol::Tcp => false,
            Protocol::Auto | Protocol::Http => {
                needs_http2 || (!wants_upgrade && self.declared() == Declared::Http2)
            }
        };
        (
            &self.shared.services[self.worker][usize::from(is_http2)],
            is_http2,
        )
    }

    /// Returns whether connections are forwarded as they are, by the settings or by the service's
    /// declaration.
    pub(crate) fn is_tcp(&self) -> bool {
        match self.shared.settings.protocol {
            Protocol::Tcp => true,
            Protocol::Auto => self.declared() == Declared::Tcp,
            Protocol::Http | Protocol::Http1 | Protocol::Http2 => false,
        }
    }

    /// The protocol that the service declares.
    fn declared(&self) -> Declared {
        self.shared.services[self.worker][0].declared(&self.declared)
    }

    /// Closes unused HTTP connections to removed instances.
    pub(crate) fn close_stale_connections(&self) {
        for service in &self.shared.services[self.worker] {
            service.close_stale_connections();
        }
    }
}
