//! A layer that builds one balanced service from a maker of services.
//!
//! For protocols that already are tower services and do not use [`super::HttpService`]. The maker receives an endpoint
//! and returns its service, which is cached and cloned for each call. Another endpoint is tried only while the request
//! has not reached a service: the maker failed, or the service did not become ready. A request that a service received
//! is repeated only after [`BalanceLayer::retry_undelivered`], and only if the server did not deliver it.

use std::collections::HashMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use http_body::Body;
use parking_lot::Mutex;
use tower_layer::Layer;
use tower_service::Service;

use super::held_body::HeldBody;
use crate::balance::{Balancer, PickGuard, PickRequest};
use crate::call::{AttemptLog, ServiceRules};
use crate::catalog::Snapshot;
use crate::client::Client;
use crate::endpoint::{Endpoint, EndpointKey, Outcome};
use crate::error::{Cause, Error, Reason};
use crate::load::{self, Undelivered};
use crate::retry::RetryBudget;
use crate::route::CallView;

/// Balances over the services of a maker (`Service<Arc<Endpoint>>`).
///
/// ```
/// use std::sync::Arc;
/// use callboard::balance::Policy;
/// use callboard::catalog::Catalog;
/// use callboard::endpoint::Endpoint;
/// use callboard::tower::BalanceLayer;
/// use tower::{ServiceBuilder, ServiceExt, service_fn};
///
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let balancer = catalog.balancer("users", Policy::default());
/// let maker = service_fn(|endpoint: Arc<Endpoint>| async move {
///     let id = endpoint.id().to_owned();
///     let reply = move |request: u32| std::future::ready(Ok::<_, std::io::Error>(format!("{id}: {request}")));
///     Ok::<_, std::io::Error>(service_fn(reply))
/// });
/// let service = ServiceBuilder::new().layer(BalanceLayer::new(balancer)).service(maker);
/// assert_eq!(service.oneshot(7).await.unwrap(), "users-1: 7");
/// # });
/// ```
#[must_use]
pub struct BalanceLayer<K = Whole, C = Once> {
    balancer: Balancer,
    rules: Option<Arc<ServiceRules>>,
    attempts_max: usize,
    budget: Arc<RetryBudget>,
    keep: PhantomData<fn() -> (K, C)>,
}

/// Defines when a call ends, by the type of its response.
pub trait Keep<R> {
    /// The response that the caller receives.
    type Response;

    /// Records the outcome, and attaches the guard so that it is dropped when the call ends.
    fn keep(response: R, picked: PickGuard) -> Self::Response;

    /// Returns why the server did not deliver the request, if its response says so.
    fn undelivered(_response: &R) -> Option<Undelivered> {
        None
    }
}

/// Defines whether a request is copied before it is sent, so that it can go to another endpoint.
pub trait CopyRequest<R> {
    /// Returns the copy, if there is one.
    fn copy(request: &R) -> Option<R>;
}

/// A request is sent once.
#[derive(Debug, Clone, Copy)]
pub enum Once {}

/// A request is cloned for each attempt.
#[derive(Debug, Clone, Copy)]
pub enum Cloned {}

impl<R> CopyRequest<R> for Once {
    fn copy(_: &R) -> Option<R> {
        None
    }
}

impl<R: Clone> CopyRequest<R> for Cloned {
    fn copy(request: &R) -> Option<R> {
        Some(request.clone())
    }
}

/// The call ends with its response, and every response is a success.
#[derive(Debug, Clone, Copy)]
pub enum Whole {}

/// The call ends with the body of its HTTP response; any 5xx and gRPC's server-side statuses are failures.
#[derive(Debug, Clone, Copy)]
pub enum Bodies {}

impl<R> Keep<R> for Whole {
    type Response = R;

    fn keep(response: R, picked: PickGuard) -> R {
        picked.finish(Outcome::Success);
        response
    }
}

impl<B: Body> Keep<Response<B>> for Bodies {
    type Response = Response<HeldBody<B, PickGuard>>;

    fn keep(mut response: Response<B>, mut picked: PickGuard) -> Self::Response {
        let undelivered = Self::undelivered(&response);
        load::end_hop(&mut response);
        let Some(undelivered) = undelivered else { return HeldBody::classify(response, picked) };
        picked.record(undelivered.outcome());
        response.map(|body| HeldBody::new(body, picked))
    }

    fn undelivered(response: &Response<B>) -> Option<Undelivered> {
        Undelivered::of(response.status(), response.headers())
    }
}

impl BalanceLayer<Whole> {
    /// Builds a layer for services with any response.
    pub fn new(balancer: Balancer) -> Self {
        Self::keeping(balancer)
    }
}

impl BalanceLayer<Bodies> {
    /// Builds a layer for services that return an HTTP [`Response`].
    pub fn http(balancer: Balancer) -> Self {
        Self::keeping(balancer)
    }
}

impl<K> BalanceLayer<K> {
    /// Builds a layer whose calls end as `K` defines, with three attempts at most and its own retry budget.
    pub fn keeping(balancer: Balancer) -> Self {
        Self { balancer, rules: None, attempts_max: 3, budget: Arc::default(), keep: PhantomData }
    }

    /// Sends a request to another endpoint when its response is marked as [`Undelivered`], whatever its method. Requests
    /// must implement [`Clone`], as an HTTP request does whose body is in memory. For streamed bodies use
    /// [`super::HttpService`].
    pub fn retry_undelivered(self) -> BalanceLayer<K, Cloned> {
        let Self { balancer, rules, attempts_max, budget, .. } = self;
        BalanceLayer { balancer, rules, attempts_max, budget, keep: PhantomData }
    }
}

impl<K, C> BalanceLayer<K, C> {
    /// Makes calls follow the registry's rules for the service, like those of [`Client::http`]: redirects, subsets, splits
    /// and failover. Routes do not apply, because they look at HTTP requests and these requests may be of any type.
    ///
    /// ```no_run
    /// use callboard::balance::Policy;
    /// use callboard::tower::BalanceLayer;
    ///
    /// # fn example(client: &callboard::Client) -> Result<(), callboard::Error> {
    /// let layer = BalanceLayer::new(client.balancer("users", Policy::default())?).follow_rules(client);
    /// # drop(layer);
    /// # Ok(())
    /// # }
    /// ```
    pub fn follow_rules(mut self, client: &Client) -> Self {
        self.rules = client.service_rules(self.balancer.snapshot().service(), self.balancer.settings());
        self
    }

    /// Sets how many endpoints a call may try, at most 8. Above 1, an endpoint that could not be reached does not
    /// count.
    pub fn attempts_max(mut self, max: usize) -> Self {
        self.attempts_max = max;
        self
    }

    /// Sets a retry budget that may be shared.
    pub fn budget(mut self, budget: Arc<RetryBudget>) -> Self {
        self.budget = budget;
        self
    }
}

impl<K, C> Clone for BalanceLayer<K, C> {
    fn clone(&self) -> Self {
        Self {
            balancer: self.balancer.clone(),
            rules: self.rules.clone(),
            attempts_max: self.attempts_max,
            budget: Arc::clone(&self.budget),
            keep: PhantomData,
        }
    }
}

impl<K, C> fmt::Debug for BalanceLayer<K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalanceLayer").field("balancer", &self.balancer).finish_non_exhaustive()
    }
}

impl<M, K, C> Layer<M> for BalanceLayer<K, C>
where
    M: Service<Arc<Endpoint>>,
{
    type Service = Balanced<M, M::Response, K, C>;

    fn layer(&self, maker: M) -> Self::Service {
        Balanced { layer: self.clone(), maker, made: Arc::default() }
    }
}

/// Calls the service of the endpoint that is picked for each call; clones share the cached services.
pub struct Balanced<M, S, K = Whole, C = Once> {
    layer: BalanceLayer<K, C>,
    maker: M,
    made: Arc<Mutex<MadeServices<S>>>,
}

/// By the name of the service, within which an endpoint's key is unique.
type MadeServices<S> = HashMap<Arc<str>, HashMap<EndpointKey, S>>;

impl<M: Clone, S, K, C> Clone for Balanced<M, S, K, C> {
    fn clone(&self) -> Self {
        Self { layer: self.layer.clone(), maker: self.maker.clone(), made: Arc::clone(&self.made) }
    }
}

impl<M, S, K, C> fmt::Debug for Balanced<M, S, K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balanced").field("layer", &self.layer).field("services", &self.made.lock().len()).finish()
    }
}

impl<M, S, K, C> Balanced<M, S, K, C>
where
    M: Service<Arc<Endpoint>, Response = S, Error: Into<Cause>>,
    S: Clone,
{
    /// Returns the service of an endpoint, and builds it if necessary.
    async fn service_of(&mut self, snapshot: &Snapshot, picked: &PickGuard) -> Result<S, Cause> {
        if let Some(made) = self.made.lock().get(snapshot.service()).and_then(|made| made.get(&picked.key())) {
            return Ok(made.clone());
        }
        poll_fn(|cx| self.maker.poll_ready(cx)).await.map_err(Into::into)?;
        let service = self.maker.call(Arc::new(picked.endpoint().clone())).await.map_err(Into::into)?;
        let mut made = self.made.lock();
        let made = made.entry(Arc::clone(snapshot.service())).or_default();
        if made.len() >= snapshot.members().len() {
            // Services of endpoints that left are dropped here, so there are never more than endpoints.
            made.retain(|key, _| snapshot.members().iter().any(|member| member.stats().key() == *key));
        }
        made.insert(picked.key(), service.clone());
        Ok(service)
    }
}

impl<M, S, K, C, R> Service<R> for Balanced<M, S, K, C>
where
    M: Service<Arc<Endpoint>, Response = S, Error: Into<Cause>, Future: Send> + Clone + Send + 'static,
    S: Service<R, Error: Into<Cause>, Future: Send> + Clone + Send + 'static,
    K: Keep<S::Response> + 'static,
    C: CopyRequest<R> + 'static,
    R: Send + 'static,
{
    type Response = K::Response;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<K::Response, Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: R) -> Self::Future {
        let mut this = self.clone();
        Box::pin(async move {
            let layer = this.layer.clone();
            layer.balancer.ready().await;
            let resolved = match &layer.rules {
                Some(rules) => rules.known().await,
                None => None,
            };
            let (ask, unknown) = (PickRequest::any(), Request::new(()));
            let target = resolved.as_deref().map(|resolved| {
                let chosen = resolved.rules.choose(&CallView::of(&unknown), None, resolved.next_turn());
                resolved.healthy_target(&chosen).1
            });
            let balancer = target.unwrap_or(&layer.balancer);
            let mut log = AttemptLog::new(balancer, &layer.budget, &ask, layer.attempts_max).for_requests();
            let mut next = None;
            loop {
                let Some(picked) = next.take().or_else(|| log.next()) else { return Err(log.take_error().into()) };
                let key = picked.key();
                let mut service = match this.service_of(&balancer.snapshot(), &picked).await {
                    Ok(service) => service,
                    Err(cause) => {
                        log.record_failure(picked, Outcome::ConnectFailed, Reason::Connect, cause);
                        continue;
                    }
                };
                if let Err(error) = poll_fn(|cx| service.poll_ready(cx)).await {
                    // By tower's contract a service that failed to become ready must be discarded.
                    if let Some(made) = this.made.lock().get_mut(balancer.snapshot().service()) {
                        made.remove(&key);
                    }
                    log.record_failure(picked, Outcome::Failed, Reason::Connect, error.into());
                    continue;
                }
                let copy = C::copy(&request);
                let response = match service.call(request).await {
                    Ok(response) => response,
                    Err(error) => {
                        log.record_failure(picked, Outcome::Failed, Reason::Broken, error.into());
                        return Err(log.take_error().into());
                    }
                };
                let Some((undelivered, copy)) = K::undelivered(&response).zip(copy) else {
                    return Ok(K::keep(response, picked));
                };
                log.record_undelivered(&picked, undelivered);
                next = log.next();
                if next.is_none() {
                    return Ok(K::keep(response, picked));
                }
                picked.finish(undelivered.outcome());
                request = copy;
            }
        })
    }
}
