//! The addresses of an endpoint that is registered with a host name.
//!
//! They are balanced and judged like the endpoints of a service, by a balancer of their own. Watches,
//! weights and reports still know one endpoint. `addresses` does the lookups and connects.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::balance::{Balancer, PickGuard, PickRequest, Policy};
use crate::endpoint::{CallRecord, Endpoint, EndpointKey, Expected};
use crate::snapshot::{Member, Snapshot};

/// What is known about the host name of one endpoint.
pub(super) struct HostName {
    addresses: Balancer,
    /// None before the first call.
    pub(super) lookup: Mutex<Option<Lookup>>,
}

/// The latest lookup of a name, which may still run.
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) begun: Instant,
    pub(super) ended: CancellationToken,
    /// From when a call starts the next one.
    pub(super) expires: Instant,
    /// Whether the known addresses had a TTL, after which they are no longer valid.
    pub(super) has_ttl: bool,
    /// Why the last one that ended has failed.
    pub(super) error: Option<Arc<str>>,
}

impl HostName {
    /// Returns the state of an endpoint of `balancer`. It lasts as long as that endpoint is listed.
    pub(super) fn of(endpoint: &Member, balancer: &Balancer) -> Arc<Self> {
        let state = endpoint.stats().host_name.get_or_init(|| {
            let no_addresses = Arc::new(balancer.snapshot().empty_for_addresses());
            Arc::new(Self {
                addresses: Balancer::new(Policy::default(), no_addresses),
                lookup: Mutex::default(),
            })
        });
        Arc::clone(state)
            .downcast()
            .expect("only this function sets the state")
    }

    /// Replaces the addresses. Those that stay keep their statistics and connections.
    pub(super) fn set_addresses(&self, addresses: &[SocketAddr]) {
        let rows = addresses.iter().copied().map(Endpoint::of_address);
        let next = self.addresses.snapshot().next(rows, 1);
        self.addresses.publish(Arc::new(next));
    }

    pub(super) fn has_addresses(&self) -> bool {
        self.addresses.has_pickers()
    }

    /// Picks an address that is not `unreachable`, if possible one that was not `tried`.
    pub(super) fn pick(
        &self,
        tried: &[EndpointKey],
        unreachable: &[EndpointKey],
        expected: Option<Expected>,
    ) -> Option<PickGuard> {
        let snapshot = self.addresses.snapshot();
        let now_ms = snapshot.ejections().clock().coarse();
        let rank = |member: &Member| Rank::of(member, tried, now_ms);

        let members = || snapshot.members().iter();
        let best = members()
            .filter(|member| !unreachable.contains(&member.stats().key()))
            .map(|member| rank(member))
            .min()?;
        let mut excluded = unreachable.to_vec();
        let worse = members().filter(|member| rank(member) > best);
        excluded.extend(worse.map(|member| member.stats().key()));

        let request = PickRequest::any().without(&excluded).expecting(expected);
        let mut picked = self.addresses.pick(&request).ok()?;
        picked.begin_call(CallRecord::default());
        picked.expect(expected);
        Some(picked)
    }
}

/// What speaks against an address, the weightiest first. Calls are balanced among the best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    takes_no_connection: bool,
    /// Such an address leads to the same servers, and many networks drop its packets silently.
    is_ipv6: bool,
    was_tried: bool,
}

impl Rank {
    fn of(address: &Member, tried: &[EndpointKey], now_ms: u64) -> Self {
        let stats = address.stats();
        Self {
            takes_no_connection: stats.is_ejected(now_ms) && !stats.load().is_soft_ejection(),
            is_ipv6: matches!(address.endpoint().socket(), Some(SocketAddr::V6(_))),
            was_tried: tried.contains(&stats.key()),
        }
    }
}

/// Returns the keys under which connections to the listed endpoints are pooled: their own, and those
/// of their addresses.
pub(super) fn connection_keys(snapshot: &Snapshot) -> HashSet<EndpointKey> {
    let mut all: HashSet<_> = keys(snapshot).collect();
    for member in snapshot.members().iter() {
        let state = member.stats().host_name.get();
        if let Some(name) = state.and_then(|state| state.downcast_ref::<HostName>()) {
            all.extend(keys(&name.addresses.snapshot()));
        }
    }
    all
}

fn keys(snapshot: &Snapshot) -> impl Iterator<Item = EndpointKey> {
    snapshot.members().iter().map(|member| member.stats().key())
}
