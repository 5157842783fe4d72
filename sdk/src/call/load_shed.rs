//! A server-side layer that sheds load: it refuses requests above the adaptive limit with 503 and
//! `Retry-After`.
//!
//! A request holds its permit until its handler has responded, and the latency adjusts the limit.
//! Refused requests cost almost nothing, so accepted ones still finish in time. They are marked as
//! [`Undelivered`], so that callers try another instance. Put `tower::FlightLayer` inside this
//! layer. Works with any server of tower services.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::header::RETRY_AFTER;
use http::{HeaderValue, Request, Response, StatusCode};
use tower_layer::Layer;
use tower_service::Service;

use super::limit::LimitSettings;
use super::limiter::Limiter;
use crate::load::Undelivered;

/// Wraps services in [`LoadShed`]. All services of one layer share its limit.
#[derive(Debug, Clone)]
pub struct LoadShedLayer {
    limiter: Limiter,
}

impl LoadShedLayer {
    /// Builds a layer with its own limit.
    #[must_use]
    pub fn new(settings: LimitSettings) -> Self {
        Self {
            limiter: Limiter::new(settings),
        }
    }
}

impl<S> Layer<S> for LoadShedLayer {
    type Service = LoadShed<S>;

    fn layer(&self, inner: S) -> LoadShed<S> {
        LoadShed {
            inner,
            limiter: self.limiter.clone(),
        }
    }
}

/// Refuses requests above the limit for the service that it wraps.
#[derive(Debug, Clone)]
pub struct LoadShed<S> {
    inner: S,
    limiter: Limiter,
}

impl<S, A, B> Service<Request<A>> for LoadShed<S>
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

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let Some(permit) = self.limiter.enter() else {
            return Box::pin(async { Ok(refusal()) });
        };

        let response = self.inner.call(request);
        Box::pin(async move {
            let response = response.await?;
            permit.done(false);
            Ok(response)
        })
    }
}

fn refusal<B: Default>() -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    Undelivered::Overloaded.mark(&mut response);
    response
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{Ready, ready};
    use std::time::Duration;

    use super::*;

    #[derive(Clone)]
    struct Slow;

    impl Service<Request<()>> for Slow {
        type Response = Response<String>;
        type Error = Infallible;
        type Future = Pin<Box<dyn Future<Output = Result<Response<String>, Infallible>> + Send>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Request<()>) -> Self::Future {
            Box::pin(async {
                tokio::time::sleep(Duration::from_millis(50)).await;
                let done: Ready<_> = ready(Ok(Response::new("done".to_owned())));
                done.await
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_above_the_limit_are_refused_at_once() {
        let layer = LoadShedLayer::new(LimitSettings {
            initial: 3,
            min: 1,
            ..LimitSettings::default()
        });
        let mut service = layer.layer(Slow);
        let calls: Vec<_> = (0..5)
            .map(|_| tokio::spawn(service.call(Request::new(()))))
            .collect();
        let mut responses = Vec::new();
        for call in calls {
            responses.push(call.await.unwrap().unwrap());
        }
        let statuses: Vec<u16> = responses
            .iter()
            .map(|response| response.status().as_u16())
            .collect();
        assert_eq!(statuses, [200, 200, 200, 503, 503]);
        assert_eq!(responses[4].headers()[RETRY_AFTER], "1");
        let marks =
            [0, 4].map(|at| Undelivered::of(responses[at].status(), responses[at].headers()));
        assert_eq!(marks, [None, Some(Undelivered::Overloaded)]);
        assert_eq!((layer.limiter.in_flight(), layer.limiter.refused()), (0, 2));
        assert_eq!(
            service.call(Request::new(())).await.unwrap().status(),
            StatusCode::OK
        );
    }
}
