//! The metrics of the requests that a server handles.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use http::StatusCode;
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::call::{counted_grpc_status, counted_status, is_grpc};
use crate::endpoint::Failure;
use crate::metrics::{SERVER_DURATION, SERVER_REQUESTS};
use crate::recorder::record;

/// The maximum number of values of the label `route`. The name of a gRPC method is input.
const ROUTE_LABELS_MAX: usize = 512;
/// The route of a request that matched none, or that found no room.
const OTHER_ROUTE: &str = "other";
/// gRPC's status for a method that the server does not have.
const UNIMPLEMENTED: &str = "12";

/// The labels of one server.
pub(super) struct ServerMetrics {
    service: Arc<str>,
    routes: RwLock<HashSet<Arc<str>>>,
}

impl ServerMetrics {
    pub(super) fn new(service: &str) -> Self {
        crate::metrics::describe();
        Self {
            service: service.into(),
            routes: RwLock::default(),
        }
    }

    pub(super) fn begin(self: &Arc<Self>, request: &Request) -> MeasuredRequest {
        let method = request.method();
        let route = request.extensions().get::<MatchedPath>().map(|pattern| {
            // The path of a gRPC call is its method, which a pattern would hide.
            if is_grpc(request.headers()) {
                format!("{method} {}", request.uri().path())
            } else {
                format!("{method} {}", pattern.as_str())
            }
        });

        MeasuredRequest {
            server: Arc::clone(self),
            route,
            begun: Instant::now(),
            response: None,
        }
    }

    /// Returns the shared label of a route. Routes beyond the limit all get one label.
    fn label(&self, route: &str) -> Arc<str> {
        if let Some(label) = self.routes.read().get(route) {
            return Arc::clone(label);
        }

        let mut routes = self.routes.write();
        if routes.len() >= ROUTE_LABELS_MAX {
            return OTHER_ROUTE.into();
        }
        let label = Arc::<str>::from(route);
        routes.insert(Arc::clone(&label));
        label
    }
}

/// One request. It is recorded when this is dropped.
pub(super) struct MeasuredRequest {
    server: Arc<ServerMetrics>,
    route: Option<String>,
    begun: Instant,
    /// The status by which it counts, and the time to its headers.
    response: Option<(StatusCode, Duration)>,
}

impl MeasuredRequest {
    pub(super) fn answered<B>(&mut self, response: &Response<B>) {
        let headers = response.headers();
        let status = counted_status(response.status(), headers).unwrap_or(StatusCode::OK);
        self.response = Some((status, self.begun.elapsed()));

        // A client can invent methods, which must not use up the labels.
        let lacks_method = headers
            .get("grpc-status")
            .is_some_and(|code| code == UNIMPLEMENTED);
        if lacks_method || status == StatusCode::METHOD_NOT_ALLOWED {
            self.route = None;
        }
    }

    /// Records an outcome that the head of the response did not tell.
    pub(super) fn ended(&mut self, outcome: Result<(), Failure>) {
        if let Some((status, _)) = &mut self.response {
            *status = counted_grpc_status(outcome);
        }
    }
}

impl Drop for MeasuredRequest {
    fn drop(&mut self) {
        let label = self
            .server
            .label(self.route.as_deref().unwrap_or(OTHER_ROUTE));
        let service = || Arc::clone(&self.server.service);
        let route = || Arc::clone(&label);

        let class = match self.response.map(|(status, _)| status.as_u16() / 100) {
            None => "cancelled",
            Some(1) => "1xx",
            Some(2) => "2xx",
            Some(3) => "3xx",
            Some(4) => "4xx",
            Some(_) => "5xx",
        };
        record!(
            counter!(SERVER_REQUESTS, "service" => service(), "route" => route(), "class" => class)
                .increment(1)
        );
        if let Some((_, took)) = self.response {
            record!(
                histogram!(SERVER_DURATION, "service" => service(), "route" => route())
                    .record(took)
            );
        }
    }
}
