//! A server-side layer that reads the deadline and retry marker of a request and passes them to the
//! handler.
//!
//! A request whose deadline has passed gets a 504 without calling the handler, because its caller
//! no longer waits. Otherwise the request's extensions contain the [`PropagatedContext`] and the
//! [`Deadline`], if there is one, and every call that the handler makes in its own task inherits
//! both, and the [`TraceContext`]. Works with any server of tower services.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Request, Response, StatusCode};
use tower_layer::Layer;
use tower_service::Service;
use tracing::Instrument as _;

use super::classify::awaits_grpc_status;
use super::deadline::PropagatedContext;
use super::span::CallSpan;
use super::trace_context::TraceContext;

/// Wraps services in [`Inbound`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct InboundLayer;

impl InboundLayer {
    /// Builds the layer.
    #[must_use]
    pub fn new() -> Self {
        Self
    }
}

impl<S> Layer<S> for InboundLayer {
    type Service = Inbound<S>;

    fn layer(&self, inner: S) -> Inbound<S> {
        Inbound { inner }
    }
}

/// Reads the context of each request for the service that it wraps.
#[derive(Debug, Clone)]
pub struct Inbound<S> {
    inner: S,
}

impl<S, A, B> Service<Request<A>> for Inbound<S>
where
    S: Service<Request<A>, Response = Response<B>, Error: 'static, Future: Send + 'static>,
    B: Default,
{
    type Response = Response<B>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<B>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<A>) -> Self::Future {
        let Some(context) = RequestContext::read(&mut request) else {
            return Box::pin(async { Ok(gateway_timeout()) });
        };

        // A service may work both in `call` and in its future, so the span covers both.
        let handling = context.span.0.in_scope(|| self.inner.call(request));
        Box::pin(async move { context.scope(handling).await })
    }
}

/// What the handler of a request passes on to its calls.
pub(crate) struct RequestContext {
    propagated: PropagatedContext,
    trace: TraceContext,
    span: CallSpan,
}

impl RequestContext {
    /// Reads the context, and adds it to the extensions. Returns none if the deadline has passed:
    /// the caller has stopped waiting, so the handler's work would be wasted.
    pub(crate) fn read<A>(request: &mut Request<A>) -> Option<Self> {
        let propagated = PropagatedContext::of(request.headers());
        if let Some(deadline) = propagated.deadline {
            if deadline.has_passed() {
                return None;
            }
            request.extensions_mut().insert(deadline);
        }
        request.extensions_mut().insert(propagated);

        Some(Self {
            propagated,
            trace: TraceContext::of(request.headers()),
            span: CallSpan::server(request),
        })
    }

    /// Runs the handler in the context, and records its response in the span.
    pub(crate) async fn scope<B, E>(
        self,
        handling: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<B>, E> {
        let span = self.span;
        let handling = self.trace.scope(handling.instrument(span.0.clone()));
        let mut response = self.propagated.scope(handling).await?;
        span.answered(response.status(), response.headers());

        // Trailers are not seen here. The SDK's servers take the span, and complete it.
        if !span.0.is_disabled() && awaits_grpc_status(response.status(), response.headers()) {
            response.extensions_mut().insert(span);
        }
        Ok(response)
    }
}

/// Builds the response to a request whose deadline has passed.
pub(crate) fn gateway_timeout<B: Default>() -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
    response
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use super::super::deadline::Deadline;
    use super::*;

    #[derive(Clone)]
    struct Handler;

    impl Service<Request<()>> for Handler {
        type Response = Response<String>;
        type Error = Infallible;
        type Future = Pin<Box<dyn Future<Output = Result<Response<String>, Infallible>> + Send>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<()>) -> Self::Future {
            let given = request.extensions().get::<Deadline>().copied();
            Box::pin(async move {
                assert_eq!(given, Deadline::current());
                let left = Deadline::current().and_then(Deadline::left);
                Ok(Response::new(format!(
                    "{left:?} {}",
                    PropagatedContext::current().retry
                )))
            })
        }
    }

    async fn response(headers: &[(&str, &str)]) -> (StatusCode, String) {
        let mut request = Request::builder();
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = InboundLayer::new()
            .layer(Handler)
            .call(request.body(()).unwrap())
            .await
            .unwrap();
        (response.status(), response.into_body())
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_inherits_the_context_of_its_request() {
        let ok = |text: &str| (StatusCode::OK, text.to_owned());
        assert_eq!(response(&[]).await, ok("None false"));
        let with_headers =
            response(&[("callboard-timeout-ms", "250"), ("callboard-attempt", "2")]).await;
        assert_eq!(
            with_headers,
            ok(&format!("{:?} true", Some(Duration::from_millis(250))))
        );
        assert_eq!(PropagatedContext::current(), PropagatedContext::default());
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_of_envoy_is_no_deadline() {
        let envoy = ("x-envoy-expected-rq-timeout-ms", "250");
        let body = ("content-length", "9");
        assert_eq!(response(&[envoy]).await.1, "None false");
        assert_eq!(response(&[envoy, body]).await.1, "None false");
        assert_eq!(
            response(&[envoy, body, ("callboard-timeout-ms", "250")])
                .await
                .1,
            "Some(250ms) false"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_past_its_deadline_is_not_handled() {
        let (status, body) = response(&[("grpc-timeout", "0m")]).await;
        assert_eq!((status, body.as_str()), (StatusCode::GATEWAY_TIMEOUT, ""));
    }
}
