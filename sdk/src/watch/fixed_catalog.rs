//! A catalog that the program fills itself: for tests, and for endpoints that no registry lists.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::handle::{Watch, WatchHandle};
use super::service_state::{Origin, ServiceState};
use crate::balance::{Balancer, BalancerSettings};
use crate::endpoint::Endpoint;
use crate::snapshot::Snapshot;

/// The endpoints of services, as set by the program. Clones share the same catalog.
///
/// ```
/// use callboard::balance::{Endpoint, PickRequest, Policy};
/// use callboard::watch::Catalog;
///
/// let catalog = Catalog::fixed([("web", [Endpoint::new("web-1", "127.0.0.1", 80)])]);
/// let balancer = catalog.balancer("web", Policy::RoundRobin);
/// assert_eq!(
///     balancer.pick(&PickRequest::any()).unwrap().endpoint().id(),
///     "web-1"
/// );
/// catalog.set("web", []);
/// assert!(balancer.pick(&PickRequest::any()).is_err());
/// ```
#[derive(Clone, Default)]
pub struct Catalog {
    services: Arc<Mutex<HashMap<String, Arc<WatchHandle>>>>,
}

impl Catalog {
    /// Builds a catalog of services and their endpoints.
    #[must_use]
    pub fn fixed<'a, E: IntoIterator<Item = Endpoint>>(
        services: impl IntoIterator<Item = (&'a str, E)>,
    ) -> Self {
        let catalog = Self::default();
        for (service, endpoints) in services {
            catalog.set(service, endpoints);
        }
        catalog
    }

    /// Replaces the endpoints of a service; balancers and watches use them immediately.
    pub fn set(&self, service: &str, endpoints: impl IntoIterator<Item = Endpoint>) {
        let state = &self.handle(service).shared;
        let old = state.newest();
        state.publish(old.next(endpoints, old.index() + 1), Origin::Fixed);
        state.build_pickers();
        state.notify();
    }

    /// Returns a watch of a service, which may have no endpoint yet.
    #[must_use]
    pub fn watch(&self, service: &str) -> Watch {
        Watch::new(self.handle(service))
    }

    /// Returns the balancer of a service with a policy or whole settings; equal settings return the
    /// same one.
    #[must_use]
    pub fn balancer(&self, service: &str, settings: impl Into<BalancerSettings>) -> Balancer {
        self.handle(service).shared.balancer(settings.into())
    }

    /// Returns the balancer of a service with these settings, if the catalog knows the service.
    #[cfg(any(feature = "hyper", feature = "reqwest"))]
    pub(crate) fn find(&self, service: &str, settings: &BalancerSettings) -> Option<Balancer> {
        let is_listed = self.services.lock().contains_key(service);
        is_listed.then(|| self.balancer(service, settings.clone()))
    }

    fn handle(&self, service: &str) -> Arc<WatchHandle> {
        let mut services = self.services.lock();
        let handle = services.entry(service.to_owned()).or_insert_with(|| {
            let shared = Arc::new(ServiceState::new(Snapshot::empty(service), None));
            Arc::new(WatchHandle {
                shared,
                ended: CancellationToken::new(),
                _end: None,
                probing: None,
            })
        });
        Arc::clone(handle)
    }
}

impl std::fmt::Debug for Catalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.services.lock().keys()).finish()
    }
}
