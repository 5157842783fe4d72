//! A server-side layer that counts and measures requests, and asks callers to close their
//! connections when the instance leaves.
//!
//! A request counts from its arrival to the end of its response body. It counts as failed if it
//! ended in an error, a 5xx, a server-side gRPC status, or a broken body. When the instance leaves,
//! HTTP/1.1 responses carry `Connection: close`, so that kept connections are closed before the
//! server stops reading from them; otherwise a request that arrives at that moment would be lost.
//! Used by the axum adapter, and works with any server of tower services.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use http_body::Body;
use tower_layer::Layer;
use tower_service::Service;

use super::held_body::{HeldBody, Hold};
use crate::endpoint::Outcome;
use crate::registration::{InFlight, InFlightRequest};

impl Hold for InFlightRequest {
    fn broke(&mut self) {
        self.fail();
    }

    fn ended(&mut self, outcome: Outcome) {
        if outcome != Outcome::Success {
            self.fail();
        }
    }
}

/// Counts requests in flight and records failures; clones count together. Layers that refuse
/// requests, such as [`crate::call::LoadShedLayer`], belong around this one, because refused
/// requests were not served.
///
/// ```
/// use callboard::registration::InFlight;
/// use callboard::tower::FlightLayer;
///
/// let in_flight = InFlight::default();
/// let layer = FlightLayer::new(in_flight.clone());
/// // … around the service; then, when the instance leaves:
/// layer.leave();
/// ```
#[derive(Debug, Clone)]
pub struct FlightLayer {
    in_flight: InFlight,
    leaving: Arc<AtomicBool>,
}

impl FlightLayer {
    /// Builds a layer that counts with `in_flight`, such as [`crate::Registered::in_flight`].
    #[must_use]
    pub fn new(in_flight: InFlight) -> Self {
        Self {
            in_flight,
            leaving: Arc::default(),
        }
    }

    /// From now on asks HTTP/1.1 callers to close their connections.
    pub fn leave(&self) {
        self.leaving.store(true, Relaxed);
    }

    /// Returns whether [`Self::leave`] was called.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Relaxed)
    }

    /// Counts a request.
    pub(crate) fn enter(&self) -> InFlightRequest {
        self.in_flight.enter()
    }

    /// Lets a response hold its request, which was of this version of HTTP.
    pub(crate) fn respond<B: Body>(
        &self,
        mut response: Response<B>,
        version: Version,
        request: InFlightRequest,
    ) -> Response<HeldBody<B, InFlightRequest>> {
        // Checked at the response, because a long request may have started before the instance
        // began to leave.
        let is_closable = version <= Version::HTTP_11 && !response.status().is_informational();
        if is_closable && self.is_leaving() {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        HeldBody::classify(response, request)
    }
}

impl<S> Layer<S> for FlightLayer {
    type Service = Flight<S>;

    fn layer(&self, inner: S) -> Flight<S> {
        Flight {
            inner,
            layer: self.clone(),
        }
    }
}

/// Counts the requests of the service that it wraps.
#[derive(Debug, Clone)]
pub struct Flight<S> {
    inner: S,
    layer: FlightLayer,
}

impl<S, A, B> Service<Request<A>> for Flight<S>
where
    S: Service<Request<A>, Response = Response<B>, Error: 'static, Future: Send + 'static>,
    B: Body + Unpin + 'static,
{
    type Response = Response<HeldBody<B, InFlightRequest>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let mut guard = self.layer.enter();
        let layer = self.layer.clone();
        let version = request.version();

        let pending = self.inner.call(request);
        Box::pin(async move {
            let response = pending.await.inspect_err(|_| guard.fail())?;
            Ok(layer.respond(response, version, guard))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use http_body::Frame;
    use http_body_util::{BodyExt, Full, StreamBody};

    use super::*;

    /// Responds with the status that a request holds, and fails on none.
    #[derive(Clone)]
    struct Answers;

    impl Service<Request<Option<u16>>> for Answers {
        type Response = Response<Full<Bytes>>;
        type Error = &'static str;
        type Future = std::future::Ready<Result<Self::Response, Self::Error>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: Request<Option<u16>>) -> Self::Future {
            std::future::ready(request.into_body().ok_or("no response").map(|status| {
                let body = if status == 204 {
                    Bytes::new()
                } else {
                    Bytes::from_static(b"hello")
                };
                Response::builder()
                    .status(status)
                    .body(Full::new(body))
                    .unwrap()
            }))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_counts_until_its_body_ends() {
        let in_flight = InFlight::default();
        let mut service = FlightLayer::new(in_flight.clone()).layer(Answers);
        assert_eq!(in_flight.quality(), None);
        let response = service.call(Request::new(Some(200))).await.unwrap();
        assert_eq!(in_flight.count(), 1, "its body has not been read yet");
        tokio::time::sleep(Duration::from_secs(1)).await;
        response.into_body().collect().await.unwrap();
        assert_eq!(in_flight.count(), 0);
        drop(service.call(Request::new(Some(204))).await.unwrap());
        drop(service.call(Request::new(Some(503))).await.unwrap());
        assert!(service.call(Request::new(None)).await.is_err());
        // A cancelled request is no longer in flight and not a failure.
        drop(service.call(Request::new(Some(200))));
        let quality = in_flight.quality().unwrap();
        assert_eq!(
            (in_flight.count(), quality.requests, quality.error_rate),
            (0, 5, 0.4)
        );
        assert!(quality.p99 >= Duration::from_secs(1), "{quality:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_breaks_is_a_failure() {
        let in_flight = InFlight::default();
        let frames = [Ok(Frame::data(Bytes::from_static(b"half"))), Err("broke")];
        let mut frames = frames.into_iter();
        let stream = Box::pin(Frames(move || frames.next()));
        let mut body = HeldBody::new(StreamBody::new(stream), in_flight.enter());
        assert!(body.frame().await.unwrap().is_ok());
        assert_eq!(in_flight.count(), 1);
        assert!(body.frame().await.unwrap().is_err());
        assert_eq!(
            (in_flight.count(), in_flight.quality().unwrap().error_rate),
            (0, 1.0)
        );
    }

    struct Frames<F>(F);

    impl<T, F: FnMut() -> Option<T> + Unpin> futures_core::Stream for Frames<F> {
        type Item = T;

        fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<T>> {
            Poll::Ready((self.get_mut().0)())
        }
    }
}
