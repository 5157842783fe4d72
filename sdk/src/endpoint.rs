//! An endpoint that can be dialled, as the registry described it, and this process's statistics for
//! it.
//!
//! [`Endpoint`] is the immutable half: identity, address, weight. [`EndpointStats`] is the live
//! half: calls in flight, failures in a row, ejection. A pick reads only its [`EndpointLoad`]. This
//! module knows neither the wire format nor snapshots nor policies; `catalog` holds endpoints and
//! `balance` picks among them.

mod backlog;
mod call_log;
mod clients;
mod clock;
mod ejection;
mod failure;
mod history;
mod latency;
mod liveness;
mod load;
mod load_table;
mod outlier;
mod probe_demand;
mod probe_pool;
mod probe_result;
mod recent_calls;
mod response_times;
mod route_lengths;
mod stats;
mod streams;
mod weight;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use callboard_proto::condition::Phase;
use callboard_proto::ports;

pub(crate) use backlog::{Arrival, CallKind, QueueTooLong};
pub(crate) use call_log::{CallLog, CallRecord, DeferredCall, EndedCall, PendingCall, Period};
pub(crate) use clients::ClientId;
pub use clock::Clock;
pub(crate) use clock::micros;
pub use ejection::Ejection;
pub(crate) use failure::Class;
pub(crate) use history::Evidence;
pub use latency::Latency;
pub(crate) use liveness::SILENCE_LAG_MS;
pub use load::{EndpointLoad, Load, Report};
pub(crate) use load_table::{LoadTable, NO_CELL};
pub use outlier::Outliers;
pub(crate) use probe_pool::Offer;
pub(crate) use recent_calls::LatestCalls;
pub(crate) use route_lengths::{Expected, Length};
pub(crate) use stats::CallLabel;
pub use stats::{EndpointKey, EndpointStats, Outcome};
pub(crate) use streams::{LONG_CALL_US, Streams};
pub(crate) use weight::Weight;

pub use self::{
    call_log::{OpenConnection, RouteTree},
    failure::{Failure, HiddenBy},
};

pub use self::{ejection::EjectionState, probe_pool::ProbePool};

/// The state of an instance's worst check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// Every check passes.
    #[default]
    Passing,
    /// At least one check warns; the instance is called by its warning weight.
    Warning,
    /// At least one check is critical; the instance is not called, unless a panic threshold is set
    /// ([`crate::balance::BalancerSettings::panic_threshold`]), or no other instance is left and
    /// it is only [busy](Endpoint::is_busy) or [silent](Endpoint::is_silent).
    Critical,
}

/// Describes one instance as it can be dialled; never changes after it was built.
///
/// ```
/// use callboard::balance::{Endpoint, Health};
/// let endpoint = Endpoint::new("web-1", "10.0.0.7", 8080)
///     .on_node("n1")
///     .weighted(3, 1);
/// assert_eq!(endpoint.authority(), "10.0.0.7:8080");
/// assert_eq!(endpoint.weight_effective(), 3);
/// assert_eq!(endpoint.with_health(Health::Critical).weight_effective(), 0);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    id: Box<str>,
    node: Box<str>,
    authority: Box<str>,
    host_len: usize,
    port: u16,
    socket: Option<SocketAddr>,
    weight: u32,
    weight_warning: u32,
    health: Health,
    slot: Option<u32>,
    /// The slot that its process had at another node.
    pub(crate) former_slot: Option<u32>,
    /// In seconds since 1970.
    started: Option<u64>,
    probe_port: Option<u16>,
    zone: Option<Box<str>>,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    pub(crate) proxied: Option<Box<Proxied>>,
    /// The service in its certificate, if it is registered as accepting the mutual TLS of the
    /// mesh.
    pub(crate) mesh_service: Option<Box<str>>,
    /// Whether the registry says that several callers fail at it.
    pub(crate) is_suspect: bool,
    /// Whether the instance or its node is in maintenance, which ends open connections.
    pub(crate) is_in_maintenance: bool,
    /// Whether it is critical only because checks have timed out.
    pub(crate) is_busy: bool,
    /// What the registry no longer hears, if no check of the instance has said no.
    pub(crate) silence: Option<Silence>,
    pub(crate) indexes: RowIndexes,
    /// Whether it is critical because it starts, or stops as planned.
    pub(crate) phase: Phase,
}

/// What the registry no longer hears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// The heartbeats of the instance.
    Heartbeats,
    /// The control node on its host.
    Node,
}

/// The registry's indexes of a row, which tell a caller without a history what came first.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(crate) struct RowIndexes {
    pub(crate) registered: u64,
    /// Of the last change of the registration, such as a new tag.
    pub(crate) changed: u64,
    /// Of the first of its checks that are critical now.
    pub(crate) failed: u64,
}

/// Other indexes alone, as after a restore, are no change of an endpoint.
impl PartialEq for RowIndexes {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// The instance behind a mesh proxy, on the same node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Proxied {
    Id(String),
    Port(u64),
    /// The proxy names only the service.
    Any,
}

impl Endpoint {
    /// Builds a passing endpoint of weight 1. `host` is an IP literal (IPv6 with or without
    /// brackets) or a name that is resolved when it is dialled.
    #[must_use]
    pub fn new(id: &str, host: &str, port: u16) -> Self {
        let bare = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
            .unwrap_or(host);
        let ip = bare.parse::<IpAddr>().ok();
        let host = match ip {
            Some(IpAddr::V6(_)) => format!("[{bare}]"),
            _ => bare.to_owned(),
        };

        Self {
            id: id.into(),
            node: "".into(),
            authority: format!("{host}:{port}").into(),
            host_len: host.len(),
            port,
            socket: ip.map(|ip| SocketAddr::new(ip, port)),
            weight: 1,
            weight_warning: 1,
            health: Health::Passing,
            slot: None,
            former_slot: None,
            started: None,
            probe_port: None,
            zone: None,
            tags: Vec::new(),
            meta: BTreeMap::new(),
            proxied: None,
            mesh_service: None,
            is_suspect: false,
            is_in_maintenance: false,
            is_busy: false,
            silence: None,
            indexes: RowIndexes::default(),
            phase: Phase::Running,
        }
    }

    /// Builds the endpoint that stands for one address of a host name.
    pub(crate) fn of_address(address: SocketAddr) -> Self {
        Self {
            // The text of the IP address lacks the scope of a link-local one.
            socket: Some(address),
            ..Self::new(
                &address.to_string(),
                &address.ip().to_string(),
                address.port(),
            )
        }
    }

    /// Reports whether its host has to be resolved.
    #[inline]
    pub(crate) fn has_host_name(&self) -> bool {
        self.socket.is_none() && !self.authority.starts_with("unix:")
    }

    /// Sets the path of a Unix socket on which the instance listens, instead of host and port.
    #[must_use]
    pub fn at_path(mut self, path: &str) -> Self {
        self.authority = format!("unix:{path}").into();
        self.host_len = self.authority.len();
        self.port = 0;
        self.socket = None;
        self
    }

    /// Returns the number of a named port of the instance.
    #[must_use]
    pub fn named_port(&self, name: &str) -> Option<u16> {
        ports::find(self.meta.get(ports::PORTS_META)?, name)
    }

    /// Returns the same instance at a named port, if it has one.
    pub(crate) fn at_port(&self, name: &str) -> Option<Self> {
        let port = self.named_port(name)?;
        let is_unix_socket = self.host_len >= self.authority.len();
        if is_unix_socket {
            return None;
        }

        // The registration promises mutual TLS for the default port, and for those of a sidecar.
        let of_sidecar = self.meta.get(ports::INBOUND_PORTS_META);
        let protocol = of_sidecar.and_then(|listed| ports::inbound_protocol(listed, name));
        let mesh_service = if port == self.port || protocol.is_some() {
            self.mesh_service.clone()
        } else {
            None
        };

        let mut instance = self.clone();
        if let Some(protocol) = protocol.filter(|protocol| *protocol != "auto") {
            instance.meta.insert("protocol".into(), protocol.into());
        }

        let Self {
            authority, socket, ..
        } = Self::new("", self.host(), port);
        Some(Self {
            authority,
            port,
            socket,
            mesh_service,
            ..instance
        })
    }

    /// Names the node that carries the instance; part of its identity.
    #[must_use]
    pub fn on_node(mut self, node: &str) -> Self {
        self.node = node.into();
        self
    }

    /// Sets the weight while passing and while warning; 0 means drained: known, never chosen.
    #[must_use]
    pub fn weighted(mut self, passing: u32, warning: u32) -> Self {
        self.weight = passing;
        self.weight_warning = warning;
        self
    }

    /// Sets the health.
    #[must_use]
    pub fn with_health(mut self, health: Health) -> Self {
        self.health = health;
        self
    }

    /// Sets the zone (rack, availability zone, site) the instance runs in.
    #[must_use]
    pub fn in_zone(mut self, zone: &str) -> Self {
        self.zone = (!zone.is_empty()).then(|| zone.into());
        self
    }

    /// Sets the slot that the registry assigned: a small number, unique within the service, that
    /// stays with the instance over restarts, so that all clients place it alike.
    #[must_use]
    pub fn in_slot(mut self, slot: u32) -> Self {
        self.slot = Some(slot);
        self
    }

    /// Sets when the instance's process started, in seconds since 1970, for slow start.
    #[must_use]
    pub fn started_at(mut self, seconds: u64) -> Self {
        self.started = Some(seconds);
        self
    }

    /// Sets the UDP port on which the instance responds to load probes.
    #[must_use]
    pub fn probed_on(mut self, port: u16) -> Self {
        self.probe_port = (port != 0).then_some(port);
        self
    }

    /// Sets the tags.
    #[must_use]
    pub fn tagged(mut self, tags: Vec<String>) -> Self {
        self.tags = tags;
        self
    }

    /// Sets the metadata.
    #[must_use]
    pub fn with_meta(mut self, meta: BTreeMap<String, String>) -> Self {
        self.meta = meta;
        self
    }

    /// Returns the ID of the instance, which is unique on its node.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the name of the node; empty when unknown.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns instance id and node, by which endpoints are identified and ordered.
    #[must_use]
    pub fn identity(&self) -> (&str, &str) {
        (&self.id, &self.node)
    }

    /// Returns the host as it is dialled, a v6 literal in brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.authority[..self.host_len]
    }

    /// Returns the port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns `host:port`, ready for a `Host` header and for the hash ring, or `unix:` and the
    /// path of a Unix socket.
    #[must_use]
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the socket address when the host is an IP literal; otherwise the host is a name.
    #[must_use]
    pub fn socket(&self) -> Option<SocketAddr> {
        self.socket
    }

    /// Returns the health.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health
    }

    /// Reports whether it is critical only because checks have timed out. Such an instance gets
    /// calls while no other is healthy.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Reports whether it is critical only because the registry hears nothing from it or from its
    /// node. That says nothing of the application, so it gets calls while no other is healthy.
    #[inline]
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.silence.is_some()
    }

    /// Reports whether it is called with mutual TLS, which no other program at its port can accept.
    pub(crate) fn proves_identity(&self) -> bool {
        self.mesh_service.is_some() || self.proxied.is_some()
    }

    /// Returns the effective weight for the current health: 0 while critical or drained.
    #[must_use]
    pub fn weight_effective(&self) -> u32 {
        match self.health {
            Health::Passing => self.weight,
            Health::Warning => self.weight_warning,
            Health::Critical => 0,
        }
    }

    /// Returns the zone, if the registry names one.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.zone.as_deref()
    }

    /// Returns the slot that the registry assigned, if any.
    #[must_use]
    pub fn slot(&self) -> Option<u32> {
        self.slot
    }

    /// Returns when the instance's process started, in seconds since 1970, if known.
    #[must_use]
    pub fn started(&self) -> Option<u64> {
        self.started
    }

    /// Returns the UDP port for load probes, if there is one and the host is an IP literal: names
    /// are not resolved for probes.
    #[must_use]
    pub fn probe_port(&self) -> Option<u16> {
        self.probe_port.filter(|_| self.socket.is_some())
    }

    /// Returns the weight while passing, whatever the health.
    #[must_use]
    pub fn weight(&self) -> u32 {
        self.weight
    }

    /// Returns the tags.
    #[must_use]
    pub fn tags(&self) -> &[String] {
        &self.tags
    }

    /// Returns the metadata.
    #[must_use]
    pub fn meta(&self) -> &BTreeMap<String, String> {
        &self.meta
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_text_and_socket_where_it_can_be() {
        for (host, authority, literal) in [
            ("10.0.0.1", "10.0.0.1:80", true),
            ("::1", "[::1]:80", true),
            ("[::1]", "[::1]:80", true),
            ("web.internal", "web.internal:80", false),
        ] {
            let endpoint = Endpoint::new("a", host, 80);
            assert_eq!(endpoint.authority(), authority);
            assert_eq!(format!("{}:80", endpoint.host()), authority);
            assert_eq!(endpoint.socket().is_some(), literal, "{host}");
        }
    }

    #[test]
    fn the_weight_follows_the_health() {
        let endpoint = Endpoint::new("a", "h", 1).weighted(10, 2);
        assert_eq!(endpoint.weight_effective(), 10);
        let endpoint = endpoint.with_health(Health::Warning);
        assert_eq!(endpoint.weight_effective(), 2);
        let endpoint = endpoint.with_health(Health::Critical);
        assert_eq!(endpoint.weight_effective(), 0);
    }
}
