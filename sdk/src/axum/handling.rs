//! The steps that each request of a server takes between the routing and its handler.
//!
//! They are one layer of the router. For each request, axum clones a layer together with all layers
//! inside it, and boxes its future and its body.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::response::{IntoResponse as _, Response};
use axum::routing::Route;
use axum::routing::future::RouteFuture;
use http::{Method, StatusCode, Version};
use http_body_util::BodyExt as _;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tower::service_fn;
use tower_layer::layer_fn;
use tower_service::Service as _;

use super::draining::Draining;
use super::observe::Observer;
use super::subscriptions::end_when_quiet;
use super::unsent::Unsent;
use super::upgrades::Upgrades;
use crate::call::classify::served_route_hash;
use crate::call::{RequestContext, gateway_timeout, is_grpc};
use crate::load::{LoadReporter, Serving, Undelivered};
use crate::rate_limit::{self, RateLimiter};
use crate::registration::{DrainGate, InFlightRequest};
use crate::tower::FlightLayer;

/// What the requests of one server share.
pub(super) struct Handling {
    /// Gives a request of tonic's server the extensions that one of axum's has.
    pub(super) adapt: fn(&mut Request),
    pub(super) observer: Arc<Observer>,
    pub(super) limiter: RateLimiter,
    pub(super) reporter: LoadReporter,
    pub(super) flight: FlightLayer,
    pub(super) unsent: Unsent,
    /// None if the server does not follow its connections.
    pub(super) upgrades: Option<Upgrades>,
    pub(super) draining: Draining,
    pub(super) gate: DrainGate,
    /// Ends the streams that are still busy.
    pub(super) overdue: CancellationToken,
}

/// A request that goes to its handler.
struct Admitted {
    handler: RouteFuture<Infallible>,
    context: RequestContext,
    serving: Serving,
    in_flight: InFlightRequest,
    method: Method,
    version: Version,
    client: Option<SocketAddr>,
}

impl Handling {
    /// Applies the steps to the routes that a router has so far.
    pub(super) fn wrap(self, router: Router) -> Router {
        let handling = Arc::new(self);
        router.layer(layer_fn(move |mut route: Route| {
            let handling = Arc::clone(&handling);
            service_fn(move |request| {
                let handling = Arc::clone(&handling);
                if handling.gate.is_in_use() {
                    // Boxed, to keep the future of other requests small.
                    Either::Left(Box::pin(handling.handle_at_gate(route.clone(), request)))
                } else {
                    Either::Right(handling.handle(&mut route, request))
                }
            })
        }))
    }

    /// Handles a request that reaches the last instance during its drain.
    async fn handle_at_gate(
        self: Arc<Self>,
        mut route: Route,
        request: Request,
    ) -> Result<Response, Infallible> {
        let Some(mut newcomer) = self.gate.admit(served_route_hash(&request)).await else {
            let text = "the server is shutting down";
            let mut refusal = (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
            Undelivered::Closing.mark(&mut refusal);
            return Ok(refusal);
        };

        let method = request.method().clone();
        let response = self.handle(&mut route, request).await?;
        newcomer.responded(&method, &response);

        // The closure keeps the newcomer for as long as the body lasts.
        Ok(response.map(|body| {
            Body::new(body.map_err(move |error| {
                let _kept = &newcomer;
                error
            }))
        }))
    }

    fn handle(
        self: Arc<Self>,
        route: &mut Route,
        mut request: Request,
    ) -> impl Future<Output = Result<Response, Infallible>> + use<> {
        (self.adapt)(&mut request);

        // The observer comes first, so that it sees what the other steps refuse.
        let observation = self.observer.begin(&mut request);
        let admitted = self.admit(route, request);

        async move {
            let mut admitted = match admitted {
                Ok(admitted) => admitted,
                Err(refusal) => return Ok(observation.follow(*refusal)),
            };
            let response = admitted.context.scope(&mut admitted.handler).await?;

            if let (Some(upgrades), Some(client)) = (&self.upgrades, admitted.client) {
                upgrades.note(client, &admitted.method, response.status());
            }

            // A drain ends subscriptions, and waits for unsent chunks and for requests in flight.
            let draining = self.draining.token();
            let response = end_when_quiet(response, &admitted.method, draining, &self.overdue);
            let response = response.map(|body| self.unsent.count(body));
            let response = self
                .flight
                .respond(response, admitted.version, admitted.in_flight);

            Ok(observation.follow(admitted.serving.respond(response)))
        }
    }

    /// Passes a request to its route, or returns the response that refuses it. A refused request
    /// never counts as in flight.
    fn admit(&self, route: &mut Route, mut request: Request) -> Result<Admitted, Box<Response>> {
        // To the load reporter, these refusals would look like fast responses.
        if !self.limiter.admit(&request) {
            return Err(rate_limit::refusal(is_grpc(request.headers())).into());
        }

        let serving = self
            .reporter
            .admit(request.headers_mut())
            .map_err(|refusal| Box::new(refusal.into_response()))?;
        let Some(context) = RequestContext::read(&mut request) else {
            let response = serving.respond(gateway_timeout::<Body>());
            return Err(response.map(Body::new).into());
        };

        request.extensions_mut().insert(self.draining.clone());
        let client = request.extensions().get::<ConnectInfo<SocketAddr>>();
        Ok(Admitted {
            context,
            serving,
            in_flight: self.flight.enter(),
            method: request.method().clone(),
            version: request.version(),
            client: client.map(|client| client.0),
            // Nothing of the route runs before this future is polled.
            handler: route.call(request),
        })
    }
}
