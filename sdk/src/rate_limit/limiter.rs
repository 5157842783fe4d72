//! Decides whether an instance serves a request. Used by the server layer and by the sidecar's
//! inbound port.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::header::USER_AGENT;
use http::{Method, Request};

use super::follow::Follower;
use super::limits::Limits;
use crate::error::Error;
use crate::registry::RegistryHandle;
use crate::route::CallView;
use crate::watch::QueryLoop;
use crate::watch::last_good_file::Store;

/// The live rate limits of one instance; clones share its buckets. Created by
/// [`crate::Client::rate_limiter`].
#[derive(Clone)]
pub struct RateLimiter {
    limits: Arc<ArcSwap<Limits>>,
    health_paths: Arc<Vec<String>>,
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
        let path = path.split_once('?').map_or(path, |(path, _)| path);
        Arc::make_mut(&mut self.health_paths).push(path.to_owned());
        self
    }

    /// Counts a request, and returns whether it may be served.
    #[must_use]
    pub fn admit<B>(&self, request: &Request<B>) -> bool {
        let limits = self.limits.load();
        if limits.is_empty() {
            return true;
        }
        let call = CallView::of(request);
        self.is_health_check(&call) || limits.take(&call)
    }

    /// Returns whether a request is a health check, which no limit may refuse.
    fn is_health_check(&self, call: &CallView<'_>) -> bool {
        let path = call.uri.path();
        if !self.health_paths.iter().any(|health| health == path) {
            return matches!(
                path.strip_prefix("/grpc.health.v1.Health/"),
                Some("Check" | "Watch" | "List")
            );
        }

        // Callers use `/` too, so only the user agent tells a check of that path from them.
        if path != "/" && matches!(*call.method, Method::GET | Method::HEAD) {
            return true;
        }
        let user_agent = call.headers.get(USER_AGENT);
        user_agent.is_some_and(|agent| agent == "Consul Health Check")
    }
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimiter")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}
