//! Decides whether an instance serves a request. Used by the server layer and by the sidecar's
//! inbound port.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::Request;

use super::follow::{Follower, InForce};
use crate::call::HealthPaths;
use crate::error::Error;
use crate::registry::RegistryHandle;
use crate::route::CallView;
use crate::watch::QueryLoop;
use crate::watch::last_good_file::Store;

/// The live rate limits of one instance; clones share its buckets. Created by
/// [`crate::Client::rate_limiter`].
#[derive(Clone)]
pub struct RateLimiter {
    limits: Arc<ArcSwap<InForce>>,
    health_paths: Arc<HealthPaths>,
    /// Keeps the client and the query running.
    _alive: Arc<dyn Send + Sync>,
}

impl RateLimiter {
    /// Starts to follow the limits of a service. `client` is kept alive as long as the limiter.
    pub(crate) fn start(
        registry: &RegistryHandle,
        service: &str,
        store: Option<Store>,
        client: impl Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let (permit, end) = registry.follow()?;
        let limits = Arc::default();
        let mut follower = Follower::new(service, Arc::clone(&limits));

        // The saved limits apply from the first request on, even while the registry is away.
        if let Some(store) = &store {
            follower.restore(store);
        }
        let cache = store.map(|store| store.start(registry.tasks()));

        let query = QueryLoop::config_entry(registry, "service-defaults", service);
        let alive = Arc::new((end.clone().drop_guard(), client));
        registry.tasks().spawn(async move {
            end.run_until_cancelled(follower.run(query, cache)).await;
            drop(permit);
        });

        Ok(Self {
            limits,
            health_paths: Arc::default(),
            _alive: alive,
        })
    }

    /// Exempts `GET` and `HEAD` requests for the path of a health check. A query in `path` is
    /// ignored. Callers use `/` too, so that path is exempt only for the checks of a control
    /// node.
    #[must_use]
    pub fn health_path(mut self, path: &str) -> Self {
        Arc::make_mut(&mut self.health_paths).add(path);
        self
    }

    /// Counts a request, and returns whether it may be served.
    #[must_use]
    pub fn admit<B>(&self, request: &Request<B>) -> bool {
        let in_force = self.limits.load();
        let InForce { limits, buckets } = &**in_force;
        if limits.is_empty() {
            return true;
        }
        // No limit may refuse a health check.
        self.health_paths.is_check(request) || limits.take(buckets, &CallView::of(request))
    }
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimiter")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}
