//! The channel: an [`HttpService`] over HTTP/2 with the response and error types of tonic.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::balance::{Balancer, BalancerSettings};
use crate::call::{HttpService, HttpSettings, ResponseBody, ResponseClassifier};
use crate::client::Client;
use crate::error::{CallError, Error, Reason};
use crate::net::Protocol;
use crate::retry::RetryBudget;

/// Calls a service over gRPC; clones share the connections. Build one per runtime.
///
/// A call that found no connection, or that its server did not deliver, is tried at another
/// endpoint. Any other call is never repeated, since gRPC does not tell whether it may be. A call
/// without a response fails with `UNAVAILABLE`, or with `DEADLINE_EXCEEDED` after its deadline; the
/// [`CallError`] is its source. As usual in gRPC, a call without a deadline waits without a limit.
/// With a balancer from [`Client::balancer`], calls follow the registry's rules.
///
/// ```no_run
/// use callboard::balance::Policy;
/// use callboard::tonic::Channel;
/// use tonic_health::pb::HealthCheckRequest;
/// use tonic_health::pb::health_client::HealthClient;
///
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let channel = Channel::of(client, "users", Policy::default())?;
/// let mut health = HealthClient::new(channel);
/// let response = health.check(HealthCheckRequest { service: String::new() }).await?;
/// println!("{:?}", response.into_inner().status());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Channel {
    service: HttpService<Body>,
}

impl Channel {
    /// Builds a channel to a service with default settings and its own retry budget. Its calls
    /// follow the registry's rules like those of [`Client::http`].
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub fn of(
        client: &Client,
        service: &str,
        settings: impl Into<BalancerSettings>,
    ) -> Result<Self, Error> {
        Ok(Self::new(client.balancer(service, settings)?))
    }

    /// Builds a channel over a balancer, with default settings and its own retry budget.
    #[must_use]
    pub fn new(balancer: Balancer) -> Self {
        Self::with(balancer, HttpSettings::default(), Arc::default())
    }

    /// Builds a channel over a balancer, with settings and a retry budget that may be shared. The
    /// protocol is always HTTP/2 and responses are classified as gRPC, regardless of the
    /// settings.
    #[must_use]
    pub fn with(balancer: Balancer, mut settings: HttpSettings, budget: Arc<RetryBudget>) -> Self {
        settings.pool.protocol = Protocol::Http2;
        settings.judge = ResponseClassifier::Grpc;
        Self {
            service: HttpService::with(balancer, settings, budget),
        }
    }

    /// Returns the balancer.
    #[must_use]
    pub fn balancer(&self) -> &Balancer {
        self.service.balancer()
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.service.pool().connections()
    }
}

impl tower_service::Service<Request<Body>> for Channel {
    type Response = Response<ResponseBody<Body>>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let service = self.service.clone();
        Box::pin(async move { service.send(request).await.map_err(status) })
    }
}

/// Converts a failed call into a gRPC status.
fn status(error: Box<CallError>) -> Status {
    let code = match error.reason {
        Reason::Timeout | Reason::Deadline => Code::DeadlineExceeded,
        Reason::Overloaded => Code::ResourceExhausted,
        Reason::Request => Code::Internal,
        _ => Code::Unavailable,
    };
    let mut status = Status::new(code, error.to_string());
    status.set_source(Arc::new(*error));
    status
}
