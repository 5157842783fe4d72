//! The server's layer: counts requests until their responses end, and reports the load in a header.
//!
//! If a request carries a bound (`callboard-bound`) that is reached, the response is an immediate
//! 503 and the inner service does not see it. So put this layer outside of other layers. Works with
//! any server of tower services (axum, tonic, hyper with `hyper-util`). The header has about forty
//! bytes; callers that know it remove it, others ignore it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use tower_layer::Layer;
use tower_service::Service;

use super::bound::{BOUND_HEADER, read_bound};
use super::delivery::{Undelivered, report};
use super::reporter::{LoadReporter, Serving};
use crate::endpoint::Load;
use crate::net::has_header;

/// Wraps services in [`ReportLoad`].
#[derive(Clone, Debug)]
pub struct ReportLoadLayer {
    reporter: LoadReporter,
}

impl ReportLoadLayer {
    /// Builds a layer that measures with `reporter`.
    #[must_use]
    pub fn new(reporter: LoadReporter) -> Self {
        Self { reporter }
    }
}

impl<S> Layer<S> for ReportLoadLayer {
    type Service = ReportLoad<S>;

    fn layer(&self, inner: S) -> ReportLoad<S> {
        ReportLoad::new(inner, self.reporter.clone())
    }
}

/// Measures a service and reports its load in the header `callboard-load` of each response.
#[derive(Clone, Debug)]
pub struct ReportLoad<S> {
    inner: S,
    reporter: LoadReporter,
}

impl<S> ReportLoad<S> {
    /// Wraps a service.
    pub fn new(inner: S, reporter: LoadReporter) -> Self {
        Self { inner, reporter }
    }
}

impl<S, B, R> Service<Request<B>> for ReportLoad<S>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send + 'static>,
{
    type Response = Response<ReportedBody<R>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    /// Measures a request for the load that this server reports to its callers, and adds the
    /// current load to the response as the header `callboard-load`.
    ///
    /// In the header `callboard-bound`, a caller can state how many requests this server may have
    /// in flight. A request beyond that bound gets an immediate 503.
    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let mut serving = match self.reporter.admit(request.headers_mut()) {
            Ok(serving) => serving,
            Err(refusal) => return Box::pin(async move { Ok(refusal.into_response()) }),
        };

        let pending = self.inner.call(request);
        Box::pin(async move {
            let response = pending.await.inspect_err(|_| serving.fail())?;
            Ok(serving.respond(response))
        })
    }
}

impl LoadReporter {
    /// Starts a request, unless it is beyond the bound in its headers.
    pub(crate) fn admit(&self, headers: &mut HeaderMap) -> Result<Serving, BeyondBound> {
        // The bound applies to this server only. Remove the header, so that the handler does not
        // pass it on to other services.
        let header = has_header(headers, &BOUND_HEADER).then(|| headers.remove(&BOUND_HEADER));
        let Some(bound) = header.flatten().as_ref().and_then(read_bound) else {
            return Ok(self.begin());
        };

        // The caller has derived the bound from reports, which leave streams out.
        self.begin_within(bound.saturating_add(self.streams()))
            .ok_or_else(|| BeyondBound {
                load: self.load(),
                bound,
            })
    }
}

impl Serving {
    /// Reports the load in a response, whose body then holds the request.
    pub(crate) fn respond<R>(mut self, mut response: Response<R>) -> Response<ReportedBody<R>> {
        // Failures are often fast, and would make a broken server look attractive.
        if response.status().is_server_error() {
            self.fail();
        }

        report(&mut response, self.load_of_others());
        response.map(|inner| ReportedBody {
            inner: Some(inner),
            _load_guard: Some(self),
        })
    }
}

/// The refusal of a request beyond its caller's bound.
pub(crate) struct BeyondBound {
    load: Load,
    bound: u32,
}

impl BeyondBound {
    pub(crate) fn into_response<R: Default>(self) -> Response<R> {
        let mut response = Response::new(R::default());
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        Undelivered::Overloaded.mark(&mut response);
        report(&mut response, self.load);
        response
            .headers_mut()
            .insert(BOUND_HEADER, HeaderValue::from(self.bound));
        response
    }
}

/// The body of a response. Its request counts as in flight until it is dropped. The body of a
/// refusal is empty.
#[derive(Debug)]
pub struct ReportedBody<R> {
    inner: Option<R>,
    _load_guard: Option<Serving>,
}

impl<R> Default for ReportedBody<R> {
    fn default() -> Self {
        Self {
            inner: None,
            _load_guard: None,
        }
    }
}

impl<R: Body + Unpin> Body for ReportedBody<R> {
    type Data = R::Data;
    type Error = R::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        match &mut self.inner {
            Some(inner) => Pin::new(inner).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{Ready, ready};

    use bytes::Bytes;
    use http::StatusCode;
    use http_body_util::{BodyExt, Full};

    use super::super::header::{LOAD_HEADER, read};
    use super::*;

    /// Responds with the status that the path names.
    struct Answer;

    impl Service<Request<()>> for Answer {
        type Response = Response<Full<Bytes>>;
        type Error = Infallible;
        type Future = Ready<Result<Self::Response, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<()>) -> Self::Future {
            let mut response = Response::new(Full::from("hello"));
            *response.status_mut() = request.uri().path()[1..].parse().unwrap_or(StatusCode::OK);
            ready(Ok(response))
        }
    }

    #[tokio::test]
    async fn a_request_counts_until_its_body_ends() {
        let reporter = LoadReporter::new();
        let mut service = ReportLoadLayer::new(reporter.clone()).layer(Answer);
        let other = reporter.begin();
        let response = service
            .call(Request::get("/").body(()).unwrap())
            .await
            .unwrap();
        let reported = read(&response.headers()[&LOAD_HEADER]).unwrap();
        assert_eq!(
            (reported.in_flight, reporter.load().in_flight),
            (1, 2),
            "the response does not count its own request"
        );
        assert_eq!(
            response.into_body().collect().await.unwrap().to_bytes(),
            "hello"
        );
        assert_eq!(reporter.load().in_flight, 1);
        drop(other);
        assert!(reporter.load().latency > 0);
    }

    #[tokio::test]
    async fn requests_beyond_the_bound_are_refused() {
        let reporter = LoadReporter::new();
        let mut service = ReportLoad::new(Answer, reporter.clone());
        let ask = |bound: u32| {
            Request::get("/200")
                .header(BOUND_HEADER, bound)
                .body(())
                .unwrap()
        };
        let first = service.call(ask(2)).await.unwrap();
        let second = service.call(ask(2)).await.unwrap();
        let refused = service.call(ask(2)).await.unwrap();
        assert!(super::super::is_refusal(&refused) && !super::super::is_refusal(&second));
        assert_eq!(read(&refused.headers()[&LOAD_HEADER]).unwrap().in_flight, 2);
        assert_eq!(refused.headers()[&BOUND_HEADER], "2");
        assert_eq!(
            Undelivered::of(refused.status(), refused.headers()),
            Some(Undelivered::Overloaded)
        );
        assert!(refused.body().is_end_stream() && refused.body().size_hint().exact() == Some(0));
        drop(refused);
        assert_eq!(
            reporter.load().in_flight,
            2,
            "a refused request does not count"
        );
        let third = service
            .call(Request::get("/200").body(()).unwrap())
            .await
            .unwrap();
        assert_eq!(third.status(), 200, "no bound, no refusal");
        drop((first, second, third));
        assert_eq!(service.call(ask(1)).await.unwrap().status(), 200);
    }

    #[tokio::test]
    async fn failures_are_not_measured() {
        let reporter = LoadReporter::new();
        let mut service = ReportLoad::new(Answer, reporter.clone());
        drop(service.call(Request::get("/503").body(()).unwrap()).await);
        assert_eq!(
            reporter.load(),
            Load {
                in_flight: 0,
                latency: 0
            }
        );
    }
}
