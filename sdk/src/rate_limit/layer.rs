//! The server's layer: refuses the requests beyond the rate limits.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Request, Response, StatusCode};
use tower_layer::Layer;
use tower_service::Service;

use super::limiter::RateLimiter;
use crate::call::is_grpc;

/// Wraps services in [`RateLimit`]. Put it outside of [`crate::server::load::ReportLoadLayer`], to which
/// refusals would look like fast responses.
#[derive(Clone, Debug)]
pub struct RateLimitLayer {
    limiter: RateLimiter,
}

impl RateLimitLayer {
    /// Builds a layer whose services share the buckets of `limiter`.
    #[must_use]
    pub fn new(limiter: RateLimiter) -> Self {
        Self { limiter }
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimit<S>;

    fn layer(&self, inner: S) -> RateLimit<S> {
        RateLimit {
            inner,
            limiter: self.limiter.clone(),
        }
    }
}

/// Responds to requests beyond the limits with status 429, or `RESOURCE_EXHAUSTED` in gRPC.
#[derive(Clone, Debug)]
pub struct RateLimit<S> {
    inner: S,
    limiter: RateLimiter,
}

impl<S, B, R> Service<Request<B>> for RateLimit<S>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send + 'static>,
    R: Default,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<R>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if self.limiter.admit(&request) {
            return Box::pin(self.inner.call(request));
        }
        let as_grpc = is_grpc(request.headers());
        Box::pin(async move { Ok(refusal(as_grpc)) })
    }
}

/// Builds the response to a request beyond the limits.
pub(crate) fn refusal<R: Default>(as_grpc: bool) -> Response<R> {
    let mut response = Response::default();
    let headers = response.headers_mut();
    headers.insert(
        "x-callboard-error",
        HeaderValue::from_static("rate-limited"),
    );
    // Every bucket gains a token within a second.
    headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));

    // gRPC reports an error with HTTP status 200. Its code 8 is `RESOURCE_EXHAUSTED`.
    if as_grpc {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert("grpc-status", HeaderValue::from_static("8"));
        headers.insert(
            "grpc-message",
            HeaderValue::from_static("rate limit reached"),
        );
    } else {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    response
}
