//! The state that the HTTP calls of one service share in addition to its balancer: connections,
//! latencies and the concurrency limit.
//!
//! A service that is called by its name has one [`Upstream`]; rules that lead to other services add
//! one for each.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::classify::ResponseClassifier;
use super::hedge::Hedges;
use super::host_name::connection_keys;
use super::limiter::Limiter;
use super::settings::HttpSettings;
use crate::balance::Balancer;
use crate::endpoint::EndpointKey;

/// The shared state of the calls to one service. Services cannot share it, because an endpoint's
/// key is unique only within its service.
pub(crate) struct Upstream<P> {
    pub(crate) pool: P,
    pub(super) hedges: Option<Hedges>,
    pub(super) limiter: Option<Limiter>,
    pub(super) classifier: ResponseClassifier,
    /// What [`Self::changed_endpoints`] saw last. It rises with each snapshot and each new address.
    version: AtomicU64,
}

impl<P> Upstream<P> {
    pub(crate) fn new(settings: &HttpSettings, pool: P) -> Self {
        Self {
            pool,
            hedges: settings.hedge.map(Hedges::new),
            limiter: settings.limit.map(Limiter::new),
            classifier: settings.judge,
            version: AtomicU64::new(0),
        }
    }

    /// Returns the listed endpoints and their addresses once after each change, so that the pool can
    /// forget the others.
    pub(super) fn changed_endpoints(&self, balancer: &Balancer) -> Option<HashSet<EndpointKey>> {
        let snapshot = balancer.snapshot();
        let version = snapshot.generation() + u64::from(snapshot.ejections().keys_issued());
        let has_changed = self.version.swap(version, Relaxed) != version;
        has_changed.then(|| connection_keys(&snapshot))
    }
}
