//! What a client has counted, and the state of its watches.

use super::handle::Client;
use crate::balance::Balancer;
use crate::call::ServiceCallStats;
use crate::watch::WatchView;

/// The counters of calls, and the state of watches and balancers. [`Client::stats`] returns it.
#[derive(Debug, Clone, Copy)]
#[must_use = "it does nothing until a method is called"]
pub struct ClientStats<'a> {
    pub(super) client: &'a Client,
}

impl ClientStats<'_> {
    /// Returns the counters of all calls.
    #[must_use]
    pub fn calls(self) -> Vec<ServiceCallStats> {
        self.client.started.watched.all_call_stats()
    }

    /// Returns the state of every watch, sorted by service. The endpoints of a service in the mesh
    /// follow its instances.
    #[must_use]
    pub fn watches(self) -> Vec<WatchView> {
        let mut views: Vec<WatchView> = self
            .client
            .started
            .watched
            .all()
            .iter()
            .map(|handle| handle.shared.view())
            .collect();
        views.sort_by(|a, b| a.service.cmp(&b.service));
        views
    }

    /// Returns every balancer that is being updated, to read its statistics.
    #[must_use]
    pub fn balancers(self) -> Vec<Balancer> {
        self.client
            .started
            .watched
            .all()
            .iter()
            .flat_map(|handle| handle.shared.balancers())
            .collect()
    }
}
