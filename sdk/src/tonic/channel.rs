//! The channel: an [`HttpService`] over HTTP/2 with the response and error types of tonic.

use std::collections::HashSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::balance::{Balancer, BalancerSettings};
use crate::call::{CallStats, HttpService, HttpSettings, ResponseBody, ResponseClassifier, ServiceRules};
use crate::client::Client;
use crate::endpoint::EndpointKey;
use crate::error::{CallError, Error, Reason};
use crate::net::Protocol;
use crate::retry::RetryBudget;

/// Calls a service over gRPC; clones share the connections. Build one per runtime.
///
/// A call that found no connection, or that its server did not deliver, is tried at another endpoint. Any other call is
/// never repeated, since gRPC does not tell whether it may be. A call without a response fails with `UNAVAILABLE`, or
/// with `DEADLINE_EXCEEDED` when the response headers did not arrive within [`HttpSettings::response_timeout`]; the
/// [`CallError`] is its source.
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
    /// The generation of the snapshot for which connections were last cleaned up.
    checked_generation: Arc<AtomicU64>,
}

impl Channel {
    /// Builds a channel to a service with default settings and its own retry budget. Its calls follow the registry's rules
    /// like those of [`Client::http`].
    ///
    /// # Errors
    /// As [`Client::watch`].
    pub fn of(client: &Client, service: &str, settings: impl Into<BalancerSettings>) -> Result<Self, Error> {
        let balancer = client.balancer(service, settings)?;
        let (rules, stats) = (client.service_rules(service, balancer.settings()), client.call_stats(&balancer));
        Ok(Self::counted(rules, balancer, HttpSettings::default(), Arc::default(), stats))
    }

    /// Builds a channel over a balancer, with default settings and its own retry budget.
    #[must_use]
    pub fn new(balancer: Balancer) -> Self {
        Self::with(balancer, HttpSettings::default(), Arc::default())
    }

    /// Builds a channel over a balancer, with settings and a retry budget that may be shared. The protocol is always
    /// HTTP/2 and responses are classified as gRPC, regardless of the settings.
    #[must_use]
    pub fn with(balancer: Balancer, settings: HttpSettings, budget: Arc<RetryBudget>) -> Self {
        Self::counted(None, balancer, settings, budget, Arc::default())
    }

    fn counted(
        rules: Option<Arc<ServiceRules>>,
        balancer: Balancer,
        mut settings: HttpSettings,
        budget: Arc<RetryBudget>,
        stats: Arc<CallStats>,
    ) -> Self {
        settings.pool.protocol = Protocol::Http2;
        settings.judge = ResponseClassifier::Grpc;
        let checked_generation = Arc::new(AtomicU64::new(balancer.snapshot().generation()));
        Self { service: HttpService::following(rules, balancer, settings, budget, stats), checked_generation }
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

    /// Closes the connections of removed endpoints, once per snapshot; otherwise they would stay open because of their
    /// keep-alive. Calls in flight on them finish.
    fn close_removed(&self) {
        let snapshot = self.balancer().snapshot();
        let generation = snapshot.generation();
        if self.checked_generation.swap(generation, Relaxed) != generation {
            let listed: HashSet<EndpointKey> = snapshot.members().iter().map(|member| member.stats().key()).collect();
            self.service.pool().retain(|key| listed.contains(key));
        }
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
        self.close_removed();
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
