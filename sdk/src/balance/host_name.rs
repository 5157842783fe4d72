//! The addresses of an endpoint that is registered with a host name.
//!
//! They are balanced and judged like the endpoints of a service, by a balancer of their own. Watches,
//! weights and reports still know one endpoint. `call::addresses` does the lookups and connects.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::balancer::Balancer;
use super::guard::PickGuard;
use super::policy::Policy;
use super::request::PickRequest;
use crate::endpoint::{CallRecord, Endpoint, EndpointKey};
use crate::snapshot::{Member, Snapshot};

/// The host names that a balancer has led calls to, by the key of their endpoint.
pub(super) type HostNames = Mutex<HashMap<EndpointKey, Arc<HostName>>>;

/// What is known about the host name of one endpoint.
pub(crate) struct HostName {
    addresses: Balancer,
    /// None before the first call.
    pub(crate) lookup: Mutex<Option<Lookup>>,
}

/// The latest lookup of a name, which may still run.
#[derive(Clone)]
pub(crate) struct Lookup {
    pub(crate) begun: Instant,
    pub(crate) ended: CancellationToken,
    /// From when a call starts the next one.
    pub(crate) expires: Instant,
    /// Why the last one that ended has failed.
    pub(crate) error: Option<Arc<str>>,
}

impl HostName {
    /// Replaces the addresses. Those that stay keep their statistics and connections.
    pub(crate) fn set_addresses(&self, addresses: Vec<SocketAddr>) {
        let rows = addresses.into_iter().map(Endpoint::of_address);
        let next = self.addresses.snapshot().next(rows, 1);
        self.addresses.publish(Arc::new(next));
    }

    pub(crate) fn has_addresses(&self) -> bool {
        self.addresses.has_pickers()
    }

    /// Picks an address that is not `unreachable`, if possible one that was not `tried`.
    pub(crate) fn pick(
        &self,
        tried: &[EndpointKey],
        unreachable: &[EndpointKey],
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

        let request = PickRequest::any().without(&excluded);
        let mut picked = self.addresses.pick(&request).ok()?;
        picked.begin_call(CallRecord::default());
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

impl Balancer {
    /// Returns the state of an endpoint's host name.
    pub(crate) fn host_name(&self, key: EndpointKey) -> Arc<HostName> {
        let mut names = self.shared.host_names.lock();
        if let Some(name) = names.get(&key) {
            return Arc::clone(name);
        }

        // Removed endpoints are forgotten in batches, because that visits all others.
        let snapshot = self.snapshot();
        if names.len() > 2 * snapshot.members().len() {
            let listed = keys(&snapshot).filter_map(|key| names.remove_entry(&key));
            *names = listed.collect();
        }

        let name = Arc::new(HostName {
            addresses: Balancer::new(Policy::default(), Arc::new(snapshot.empty_for_addresses())),
            lookup: Mutex::default(),
        });
        names.insert(key, Arc::clone(&name));
        name
    }

    /// Returns the keys under which connections to the listed endpoints are pooled: their own, and
    /// those of their addresses.
    pub(crate) fn connection_keys(&self) -> Vec<EndpointKey> {
        let names = self.shared.host_names.lock();
        let mut all = Vec::new();
        for key in keys(&self.snapshot()) {
            all.push(key);
            if let Some(name) = names.get(&key) {
                all.extend(keys(&name.addresses.snapshot()));
            }
        }
        all
    }
}

fn keys(snapshot: &Snapshot) -> impl Iterator<Item = EndpointKey> {
    snapshot.members().iter().map(|member| member.stats().key())
}
