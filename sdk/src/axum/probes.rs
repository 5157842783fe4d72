//! The probes of an orchestrator: whether the process is alive, and whether it should receive
//! traffic.
//!
//! A process that responds is alive. It is ready while the registry knows it as not critical and it
//! is not leaving. During an outage of the registry the last confirmed status counts, because
//! otherwise the outage would empty every load balancer.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::routing::get;
use callboard_proto::CheckStatus;
use http::StatusCode;
use tokio::sync::watch;

use crate::registration::RegistrationState;
use crate::tower::FlightLayer;

/// The state from which the probes are served.
#[derive(Clone)]
pub(super) struct Probes {
    pub(super) flight: FlightLayer,
    /// Set when the registration is confirmed.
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

    /// Adds the routes. They do not count as in flight and do not pass the router's layers.
    pub(super) fn add(self, router: Router, live: &str, ready: &str) -> Router {
        let ready_status = move || async move { self.ready() };
        router
            .route(live, get(|| async { "live\n" }))
            .route(ready, get(ready_status))
    }
}
