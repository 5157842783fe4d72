//! The description of an instance to be registered.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use callboard_proto::CheckStatus;
use callboard_proto::api::agent::{ServiceRequest, WeightsRequest};
use callboard_proto::api::check::CheckRequest;
use callboard_proto::duration::GoDuration;
use callboard_proto::instance::STARTED_META;

use super::in_flight::InFlight;
use super::in_process_check::InProcessCheck;
use super::patience::Patience;
use super::start_time::start_time_s;

/// An instance to be registered.
///
/// ```
/// use callboard::Service;
/// use std::time::Duration;
///
/// let service = Service::new("web")
///     .port(8080)
///     .tags(["v1"])
///     .meta("zone", "a")
///     .weight(10)
///     .ttl(Duration::from_secs(15));
/// assert_eq!(service.instance_id(), "web");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Service {
    pub(super) request: ServiceRequest,
    pub(crate) ttl: Option<Duration>,
    pub(crate) ends_with_process: bool,
    pub(super) reap_after: Duration,
    pub(super) status: CheckStatus,
    pub(super) output: String,
    pub(super) probes: Vec<InProcessCheck>,
    pub(crate) patience: Patience,
    pub(super) limits: CheckRequest,
    pub(super) in_flight: InFlight,
    pub(super) stuck_after: Option<Duration>,
    pub(super) derived: Derived,
    /// Why a variable of the environment cannot be used.
    pub(super) invalid: Option<String>,
}

/// The fields that were taken from the listener or the clock, and so may be replaced or refused.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Derived {
    pub(super) id: bool,
    pub(super) address: bool,
    /// The value of [`STARTED_META`], unless the application has set its own.
    pub(super) started_s: Option<u64>,
}

/// Maximum number of metadata pairs that the registry accepts.
pub(super) const META_MAX: usize = 64;

/// Number of metadata pairs that are kept free for those that a registration adds.
const META_RESERVED: usize = 3;

impl Service {
    /// Describes an instance of a service. It sends a heartbeat about every 3.3 seconds, and the
    /// registry marks it critical after ten seconds without one.
    ///
    /// Unless [`Self::address`] sets another, callers use the address from which this process
    /// reaches the control node, or that of the node if the control node is on this host.
    /// Unless [`Self::id`] sets another, the ID is the service's name, and `NAME-ADDRESS-PORT`
    /// for a further process on the node.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            request: ServiceRequest {
                name: name.into(),
                ..ServiceRequest::default()
            },
            ttl: Some(Duration::from_secs(10)),
            ends_with_process: true,
            reap_after: Duration::from_secs(60),
            status: CheckStatus::Passing,
            output: String::new(),
            probes: Vec::new(),
            patience: Patience::Default,
            limits: CheckRequest::default(),
            in_flight: InFlight::default(),
            stuck_after: None,
            derived: Derived::default(),
            invalid: None,
        }
    }

    /// Builds the description from a request, for fields that have no method here. The request's
    /// checks are kept in addition to the heartbeat check.
    pub fn from_request(request: ServiceRequest) -> Self {
        Self {
            request,
            ..Self::new(String::new())
        }
    }

    /// Sets the instance's ID, which must be unique on its node. When another process registers the
    /// same one, this instance continues under an ID with its address and port.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.request.id = id.into();
        self.derived.id = false;
        self
    }

    /// Sets the address that callers use.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.request.address = address.into();
        self.derived.address = false;
        self
    }

    /// Sets the port that callers use.
    pub fn port(mut self, port: u16) -> Self {
        self.request.port = port;
        self
    }

    /// Adds a named port, which callers select with [`crate::watch::at_port`]. The first one is the
    /// default port, unless [`Self::port`] sets another.
    pub fn named_port(mut self, name: &str, port: u16) -> Self {
        let key = callboard_proto::ports::PORTS_META.to_owned();
        let ports = self.request.meta.entry(key).or_default();
        if !ports.is_empty() {
            ports.push(',');
        }
        ports.push_str(&format!("{name}={port}"));

        if self.request.port == 0 {
            self.port(port)
        } else {
            self
        }
    }

    /// Takes port and address from a bound listener where they are not set; the address only if the
    /// listener is bound to a specific one. The ID becomes `NAME-PORT`, so that several
    /// instances on one node do not share one.
    pub fn bound(mut self, address: SocketAddr) -> Self {
        let request = &mut self.request;
        if request.port == 0 {
            request.port = address.port();
        }
        if request.address.is_empty() && !address.ip().is_unspecified() {
            request.address = address.ip().to_string();
            self.derived.address = true;
        }

        // The ID comes last, because it contains the port.
        if request.id.is_empty() {
            request.id = format!("{}-{}", request.name, request.port);
            self.derived.id = true;
        }
        self
    }

    /// Counts requests with an existing counter, for servers that serve before they register.
    pub fn in_flight(mut self, in_flight: InFlight) -> Self {
        self.in_flight = in_flight;
        self
    }

    /// Adds tags.
    pub fn tags(mut self, tags: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.request.tags.extend(tags.into_iter().map(Into::into));
        self
    }

    /// Adds a metadata pair; `zone` names the zone of the instance.
    pub fn meta(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.meta.insert(key.into(), value.into());
        self
    }

    /// Declares that the port accepts the mesh's mutual TLS (`Connect.Native`), so that proxies
    /// find the instance in `/v1/health/connect`.
    pub fn connect_native(mut self) -> Self {
        self.request.connect.get_or_insert_default().native = true;
        self
    }

    /// Advertises the port of a [`crate::server::load::Responder`], which reports the load of the instance
    /// to callers.
    pub fn probed_on(self, port: u16) -> Self {
        self.meta(crate::load::PROBE_META, port.to_string())
    }

    /// Returns whether a port for load probes is advertised.
    pub(crate) fn is_probed(&self) -> bool {
        self.request.meta.contains_key(crate::load::PROBE_META)
    }

    /// Adds several metadata pairs.
    pub fn metas(mut self, pairs: BTreeMap<String, String>) -> Self {
        self.request.meta.extend(pairs);
        self
    }

    /// Adds a metadata pair, unless the key is set or the pairs that a registration adds would lose
    /// their room.
    pub(crate) fn default_meta(mut self, key: &str, value: &str) -> Self {
        if self.request.meta.len() + META_RESERVED < META_MAX {
            self.request
                .meta
                .entry(key.to_owned())
                .or_insert_with(|| value.to_owned());
        }
        self
    }

    /// Sets the load-balancing weight while the instance is passing, 1 to 65535.
    pub fn weight(mut self, weight: u16) -> Self {
        self.weights().passing = weight.into();
        self
    }

    /// Sets the load-balancing weight while the instance is in status warning, 0 to 65535.
    pub fn warning_weight(mut self, weight: u16) -> Self {
        self.weights().warning = weight.into();
        self
    }

    fn weights(&mut self) -> &mut WeightsRequest {
        self.request.weights.get_or_insert_default()
    }

    /// Sets the TTL of the heartbeat check, 10 s by default.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Registers without heartbeats. Only checks that the control node runs decide the status, and
    /// [`super::Registered::set_status`] has no effect.
    pub fn without_ttl(mut self) -> Self {
        self.ttl = None;
        self
    }

    /// Lets only the TTL decide when this process ends, for an instance that is another process. By
    /// default, a Callboard registry makes the instance critical at once.
    pub fn without_presence(mut self) -> Self {
        self.ends_with_process = false;
        self
    }

    /// Sets how long the instance may be critical before the registry removes it: one minute is the
    /// default and the minimum. A Callboard registry keeps the last instance of a service longer
    /// while only its heartbeats are missing.
    pub fn deregister_critical_after(mut self, time: Duration) -> Self {
        self.reap_after = time;
        self
    }

    /// Adds a check that the control node runs.
    pub fn check(mut self, check: CheckRequest) -> Self {
        self.request.checks.push(check);
        self
    }

    /// Returns the URLs that the control node checks.
    pub(crate) fn checked_urls(&self) -> impl Iterator<Item = http::Uri> {
        self.request
            .check
            .iter()
            .chain(&self.request.checks)
            .filter_map(|check| check.http.parse().ok())
    }

    /// Adds a check of the control node: a GET of the URL must respond with a 2xx status.
    pub fn check_http(self, url: impl Into<String>, every: Duration) -> Self {
        self.check(CheckRequest {
            http: url.into(),
            interval: every.into(),
            ..CheckRequest::default()
        })
    }

    /// Adds a check of the control node: `host:port` must accept a connection.
    pub fn check_tcp(self, address: impl Into<String>, every: Duration) -> Self {
        self.check(CheckRequest {
            tcp: address.into(),
            interval: every.into(),
            ..CheckRequest::default()
        })
    }

    /// Adds a check of the control node by gRPC's health protocol, at `host:port` or
    /// `host:port/service`.
    pub fn check_grpc(self, address: impl Into<String>, every: Duration) -> Self {
        self.check(CheckRequest {
            grpc: address.into(),
            interval: every.into(),
            ..CheckRequest::default()
        })
    }

    /// Adds a check that this process runs; its result is sent with the heartbeats.
    pub fn probe(mut self, probe: InProcessCheck) -> Self {
        self.probes.push(probe);
        self
    }

    /// Takes the limits (`MaxLatency`, `MaxErrorRate` and so on) of a check request for the metrics
    /// that heartbeats report. When a metric exceeds its limit, the control node worsens the
    /// status.
    pub fn limits(mut self, limits: CheckRequest) -> Self {
        self.limits = limits;
        self
    }

    /// Sets after how long without a response the application's runtime counts as stuck, which
    /// makes the instance critical while its heartbeats continue: the TTL by default. Use
    /// [`Duration::MAX`] for a program that registers on a runtime which it does not drive
    /// afterwards. Has an effect only when heartbeats have their own thread
    /// ([`crate::ClientBuilder::beat_thread`]).
    pub fn stuck_after(mut self, time: Duration) -> Self {
        self.stuck_after = Some(time);
        self
    }

    /// Sets the initial status, passing by default. Start with critical while the instance is not
    /// ready, and call [`super::Registered::set_status`] when it is.
    pub fn initial_status(mut self, status: CheckStatus, output: impl Into<String>) -> Self {
        self.status = status;
        self.output = output.into();
        self
    }

    /// Sets how long [`crate::Client::register`] waits for the confirmation, 30 s by default.
    /// If it is set, a server of `axum::serve` or `tonic::serve` gives up after this time too.
    pub fn patience(mut self, time: Duration) -> Self {
        self.patience = Patience::Limited(time);
        self
    }

    /// Makes [`crate::Client::register`] return immediately. The instance is registered as soon as
    /// possible; failures, refusals included, appear in [`super::Registered::state`].
    pub fn in_background(mut self) -> Self {
        self.patience = Patience::Background;
        self
    }

    /// Returns the service's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.request.name
    }

    /// Returns the instance's ID.
    #[must_use]
    pub fn instance_id(&self) -> &str {
        if self.request.id.is_empty() {
            &self.request.name
        } else {
            &self.request.id
        }
    }

    /// Adds the time at which this process first registered, for callers with slow start. A value
    /// of the application stays, and nothing is added beyond the registry's limit.
    pub(super) fn add_start_time(&mut self) {
        let meta = &mut self.request.meta;
        if meta.len() < META_MAX && !meta.contains_key(STARTED_META) {
            let started_s = start_time_s();
            meta.insert(STARTED_META.to_owned(), started_s.to_string());
            self.derived.started_s = Some(started_s);
        }
    }

    /// Returns the ID of the heartbeat check.
    pub(super) fn check_id(&self) -> String {
        format!("service:{}", self.instance_id())
    }

    /// Returns whether the registration has limits, which only Callboard's control nodes know.
    pub(super) fn has_limits(&self) -> bool {
        let checks = self.request.check.iter().chain(&self.request.checks);
        checks
            .chain([&self.limits])
            .any(|check| without_limits(check.clone()) != *check)
    }

    /// Builds the registration with the current status, so that registering again changes nothing
    /// for callers. `keeps_limits` is false for a server that does not know the limits.
    pub(super) fn request(&self, status: CheckStatus, keeps_limits: bool) -> ServiceRequest {
        let mut request = self.full_request(status);
        if !keeps_limits {
            for check in request.check.iter_mut().chain(&mut request.checks) {
                *check = without_limits(std::mem::take(check));
            }
        }
        request
    }

    /// Builds the registration with its limits and the heartbeat check.
    fn full_request(&self, status: CheckStatus) -> ServiceRequest {
        let mut request = self.request.clone();
        let reap = GoDuration::from(self.reap_after);

        // Without this field the instance would stay registered forever after the process died.
        for check in request.check.iter_mut().chain(&mut request.checks) {
            if check.deregister_critical_service_after == GoDuration::default() {
                check.deregister_critical_service_after = reap;
            }
        }

        if let Some(ttl) = self.ttl {
            let heartbeat = CheckRequest {
                id: self.check_id(),
                name: format!("Service '{}' beat", request.name),
                status: status.as_str().to_owned(),
                ttl: ttl.into(),
                deregister_critical_service_after: reap,
                ..self.limits.clone()
            };
            // A check of the request moves to the list, so that it is not mistaken for the
            // heartbeat check.
            if let Some(displaced) = request.check.replace(heartbeat) {
                request.checks.insert(0, displaced);
            }
        }
        request
    }
}

/// Removes the fields of a check that a Consul agent refuses.
fn without_limits(check: CheckRequest) -> CheckRequest {
    CheckRequest {
        max_latency: None,
        max_memory: None,
        max_cpu: None,
        min_throughput: None,
        max_error_rate: None,
        pid: None,
        ..check
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_address_fills_unset_fields() {
        let bound = |service: Service, address: &str| {
            let request = service.bound(address.parse().unwrap()).request;
            (request.id, request.address, request.port)
        };
        let web = || Service::new("web");
        assert_eq!(
            bound(web(), "10.0.0.1:80"),
            ("web-80".into(), "10.0.0.1".into(), 80)
        );
        assert_eq!(
            bound(web(), "[::]:80"),
            ("web-80".into(), String::new(), 80),
            "the node's address"
        );
        let said = web().id("a").address("b").port(1);
        assert_eq!(bound(said, "10.0.0.1:80"), ("a".into(), "b".into(), 1));
    }

    #[test]
    fn every_check_deregisters_a_dead_instance() {
        let http = CheckRequest {
            http: "http://x".into(),
            interval: GoDuration(1),
            ..CheckRequest::default()
        };
        let service = Service::new("web").id("web-1").check(http).weight(5);
        let request = service.request(CheckStatus::Warning, true);
        let beat = request.check.unwrap();
        assert_eq!(
            (
                beat.id.as_str(),
                beat.status.as_str(),
                beat.ttl.to_std().as_secs()
            ),
            ("service:web-1", "warning", 10)
        );
        let minute = GoDuration::from(Duration::from_secs(60));
        assert_eq!(
            [&beat, &request.checks[0]].map(|check| check.deregister_critical_service_after),
            [minute; 2]
        );
        assert_eq!(request.weights.unwrap().passing, 5);
        let limits = CheckRequest {
            pid: Some(1),
            ..CheckRequest::default()
        };
        let limited = Service::new("web").limits(limits);
        assert!(limited.has_limits() && !Service::new("web").has_limits());
        assert_eq!(
            limited
                .request(CheckStatus::Passing, true)
                .check
                .unwrap()
                .pid,
            Some(1)
        );
        assert_eq!(
            limited
                .request(CheckStatus::Passing, false)
                .check
                .unwrap()
                .pid,
            None
        );
        let mut twice = [Service::new("a"), Service::new("b").meta(STARTED_META, "7")];
        for service in &mut twice {
            service.add_start_time();
        }
        assert!(twice[0].request.meta[STARTED_META].parse::<u64>().unwrap() > 1_600_000_000);
        assert_eq!(twice[1].request.meta[STARTED_META], "7");
        assert!(
            Service::new("web")
                .without_ttl()
                .request(CheckStatus::Passing, true)
                .check
                .is_none()
        );
    }
}
