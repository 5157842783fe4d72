//! The probes of an orchestrator: whether the process is alive, and whether it should receive
//! traffic.
//!
//! A process that responds is alive. It is ready while the registry knows it as not critical and it
//! is not leaving. During an outage of the registry the last confirmed status counts, because
//! otherwise the outage would empty every load balancer.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::extract::MatchedPath;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::get;
use callboard_proto::CheckStatus;
use http::header::ALLOW;
use http::{Request, StatusCode};
use tokio::sync::watch;
use tower_service::Service as _;

use crate::registration::RegistrationState;
use crate::tower::FlightLayer;

/// The state from which the probes are served.
#[derive(Clone)]
pub(super) struct Probes {
    pub(super) flight: FlightLayer,
    /// Set when the start has stopped waiting for the registry.
    pub(super) registration: Arc<OnceLock<watch::Receiver<RegistrationState>>>,
}

impl Probes {
    fn ready(&self) -> (StatusCode, &'static str) {
        if self.flight.is_leaving() {
            return (StatusCode::SERVICE_UNAVAILABLE, "leaving\n");
        }

        let Some(registration) = self.registration.get() else {
            return (StatusCode::SERVICE_UNAVAILABLE, "not registered yet\n");
        };
        let state = registration.borrow();
        match state.status {
            _ if state.registrations == 0 => {
                (StatusCode::SERVICE_UNAVAILABLE, "not registered yet\n")
            }
            Some(CheckStatus::Critical) => (StatusCode::SERVICE_UNAVAILABLE, "critical\n"),
            _ => (StatusCode::OK, "ready\n"),
        }
    }

    /// Adds the routes that the application does not have itself. They do not count as in flight
    /// and do not pass the router's layers.
    pub(super) async fn add(self, mut router: Router, live: &str, ready: &str) -> Router {
        if !has_get_route(router.clone(), live).await {
            router = router.route(live, get(|| async { "live\n" }));
        }
        if !has_get_route(router.clone(), ready).await {
            router = router.route(ready, get(move || async move { self.ready() }));
        }
        router
    }
}

/// Returns whether a router serves GET at exactly this path, so that axum would panic at a second
/// route. A wildcard or a fallback does not count.
///
/// A router cannot list its routes. So it is sent a request, which a layer stops after the routing
/// and before any code of the application.
async fn has_get_route(router: Router, path: &str) -> bool {
    let Ok(request) = Request::get(path).body(Body::empty()) else {
        return false;
    };
    let mut router = router.layer(from_fn(report_matched_path));
    let Ok(response) = router.call(request).await;

    // axum lists the allowed methods if the path has a route, but none for GET.
    let lacks_get = response.headers().contains_key(ALLOW);
    let matched = response.extensions().get::<MatchedPath>();
    !lacks_get && matched.is_some_and(|matched| matched.as_str() == path)
}

async fn report_matched_path(request: Request<Body>, _application: Next) -> Response {
    let mut response = Response::default();
    if let Some(matched) = request.extensions().get::<MatchedPath>() {
        response.extensions_mut().insert(matched.clone());
    }
    response
}
