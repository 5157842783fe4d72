//! A layer that builds one balanced service from a maker of services.
//!
//! For protocols that already are tower services and do not use [`super::HttpService`]. The maker
//! receives an endpoint and returns its service, which is cached and cloned for each call. Another
//! endpoint is tried only while the request has not reached a service: the maker failed, or the
//! service did not become ready. A request that a service received is repeated only after
//! [`BalanceLayer::retry_undelivered`].

use std::collections::HashMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tower_layer::Layer;
use tower_service::Service;
use tracing::Instrument as _;

use super::message_kinds::{Bodies, Cloned, CopyRequest, HttpRequests, Keep, Once, Whole};
use crate::balance::{Balancer, PickGuard, PickRequest};
use crate::call::restart_wait::Refused;
use crate::call::{
    AttemptLog, CallPlan, CallTarget, Deadline, Destination, Fault, HttpSettings, OpenAttempt,
    PlaintextCall, Subject, TimeLimits, record_response, with_time_to_resolve,
};
use crate::client::Client;
use crate::endpoint::{Endpoint, EndpointKey, Outcome};
use crate::error::{Cause, Error, Reason};
use crate::retry::RetryBudget;
use crate::route::CallView;
use crate::snapshot::{Member, Snapshot};

/// The default time for making the service of an endpoint, which may include a handshake and a
/// login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Balances over the services of a maker (`Service<Arc<Endpoint>>`).
///
/// The layer adds no TLS. Instances in the mesh refuse plaintext unless their service is in
/// permissive mode, and the error of the call then says so.
///
/// ```
/// use callboard::balance::{Endpoint, Policy};
/// use callboard::watch::Catalog;
/// use callboard::tower::BalanceLayer;
/// use std::sync::Arc;
/// use tower::{ServiceBuilder, ServiceExt, service_fn};
///
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let balancer = catalog.balancer("users", Policy::default());
/// let maker = service_fn(|endpoint: Arc<Endpoint>| async move {
///     let id = endpoint.id().to_owned();
///     let reply = move |request: u32| {
///         std::future::ready(Ok::<_, std::io::Error>(format!("{id}: {request}")))
///     };
///     Ok::<_, std::io::Error>(service_fn(reply))
/// });
/// let service = ServiceBuilder::new()
///     .layer(BalanceLayer::new(balancer))
///     .service(maker);
/// assert_eq!(service.oneshot(7).await.unwrap(), "users-1: 7");
/// # });
/// ```
#[must_use]
pub struct BalanceLayer<K = Whole, C = Once> {
    destination: Destination,
    settings: Arc<HttpSettings>,
    keep: PhantomData<fn() -> (K, C)>,
}

impl BalanceLayer<Whole> {
    /// Builds a layer for services with any response.
    pub fn new(balancer: Balancer) -> Self {
        Self::keeping(balancer)
    }
}

impl BalanceLayer<Bodies> {
    /// Builds a layer for services that return an [`http::Response`].
    pub fn http(balancer: Balancer) -> Self {
        Self::keeping(balancer)
    }
}

impl<K> BalanceLayer<K> {
    /// Builds a layer whose calls end as `K` defines, with three attempts at most and its own retry
    /// budget.
    pub fn keeping(balancer: Balancer) -> Self {
        let mut settings = HttpSettings::without_timeout(3);
        settings.pool.connect_timeout = if balancer.has_source() {
            CONNECT_TIMEOUT
        } else {
            Duration::MAX
        };
        Self {
            destination: Destination::of_adapter(PlaintextCall::Tower, balancer, Arc::default()),
            settings: Arc::new(settings),
            keep: PhantomData,
        }
    }

    /// Sends a request to another endpoint when its response is marked as
    /// [`crate::call::Undelivered`] or an HTTP/2 server refuses it unprocessed, whatever its
    /// method. Requests must implement [`Clone`], as an HTTP request does whose body is in memory.
    /// For streamed bodies use [`super::HttpService`].
    pub fn retry_undelivered(self) -> BalanceLayer<K, Cloned> {
        self.converted()
    }
}

impl<K, C> BalanceLayer<K, C> {
    fn converted<D>(&self) -> BalanceLayer<K, D> {
        BalanceLayer {
            destination: self.destination.clone(),
            settings: Arc::clone(&self.settings),
            keep: PhantomData,
        }
    }

    /// Declares that requests are [`http::Request`]s. Then routes, hash keys and the deadline of a
    /// request apply, and the server is told the deadline and the trace. After
    /// [`BalanceLayer::retry_undelivered`], a route's retries apply too.
    pub fn http_requests(self) -> BalanceLayer<K, HttpRequests<C>> {
        self.converted()
    }

    /// Makes calls follow the registry's rules and count in the client's metrics, as they do anyway
    /// with a balancer from [`Client::balancer`].
    pub fn follow_rules(self, client: &Client) -> Self {
        let Destination {
            balancer, budget, ..
        } = self.destination;
        Self {
            destination: Destination::of_adapter(
                PlaintextCall::Tower,
                client.adopt(balancer),
                budget,
            ),
            ..self
        }
    }

    /// Sets the time for making the service of an endpoint; after it another endpoint is tried. The
    /// default is 5 s, and no limit over a fixed catalog, which needs no tokio runtime.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        Arc::make_mut(&mut self.settings).pool.connect_timeout = timeout;
        self
    }

    /// Sets how many endpoints a call may try, at most 8. Above 1, an endpoint that could not be
    /// reached does not count.
    pub fn attempts_max(mut self, max: usize) -> Self {
        Arc::make_mut(&mut self.settings).retry.attempts_max = max;
        self
    }

    /// Sets [`HttpSettings::overload_limit`], which is on by default.
    pub fn overload_limit(mut self, is_on: bool) -> Self {
        Arc::make_mut(&mut self.settings).overload_limit = is_on;
        self
    }

    /// Sets [`HttpSettings::wait_for_restart`], which is on by default.
    pub fn wait_for_restart(mut self, is_on: bool) -> Self {
        Arc::make_mut(&mut self.settings).wait_for_restart = is_on;
        self
    }

    /// Sets a retry budget that may be shared.
    pub fn budget(mut self, budget: Arc<RetryBudget>) -> Self {
        self.destination.budget = budget;
        self
    }
}

impl<K, C> Clone for BalanceLayer<K, C> {
    fn clone(&self) -> Self {
        self.converted()
    }
}

impl<K, C> fmt::Debug for BalanceLayer<K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalanceLayer")
            .field("balancer", &self.destination)
            .finish_non_exhaustive()
    }
}

impl<M, K, C> Layer<M> for BalanceLayer<K, C>
where
    M: Service<Arc<Endpoint>>,
{
    type Service = Balanced<M, M::Response, K, C>;

    fn layer(&self, maker: M) -> Self::Service {
        Balanced {
            layer: self.clone(),
            maker,
            made: Arc::default(),
        }
    }
}

/// Calls the service of the endpoint that is picked for each call; clones share the cached
/// services.
pub struct Balanced<M, S, K = Whole, C = Once> {
    layer: BalanceLayer<K, C>,
    maker: M,
    made: Arc<Mutex<MadeServices<S>>>,
}

/// By the name of the service, within which an endpoint's key is unique.
type MadeServices<S> = HashMap<Arc<str>, HashMap<EndpointKey, S>>;

impl<M: Clone, S, K, C> Clone for Balanced<M, S, K, C> {
    fn clone(&self) -> Self {
        Self {
            layer: self.layer.clone(),
            maker: self.maker.clone(),
            made: Arc::clone(&self.made),
        }
    }
}

impl<M, S, K, C> fmt::Debug for Balanced<M, S, K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balanced")
            .field("layer", &self.layer)
            .field("services", &self.made.lock().len())
            .finish()
    }
}

impl<M, S, K, C> Balanced<M, S, K, C>
where
    M: Service<Arc<Endpoint>, Response = S, Error: Into<Cause>>,
    S: Clone,
{
    /// Returns the service of an endpoint, and builds it if necessary.
    async fn service_of(&mut self, snapshot: &Snapshot, member: &Member) -> Result<S, Cause> {
        // A host name may have moved, which only a new connection finds out.
        let may_have_moved =
            member.endpoint().has_host_name() && member.stats().failures_in_row() > 0;
        if !may_have_moved && let Some(service) = self.cached(snapshot, member) {
            return Ok(service);
        }

        poll_fn(|cx| self.maker.poll_ready(cx))
            .await
            .map_err(Into::into)?;
        let service = self
            .maker
            .call(Arc::new(member.endpoint().clone()))
            .await
            .map_err(Into::into)?;
        self.cache(snapshot, member, &service);
        Ok(service)
    }

    #[inline]
    fn cached(&self, snapshot: &Snapshot, member: &Member) -> Option<S> {
        let made = self.made.lock();
        let by_endpoint = made.get(snapshot.service())?;
        by_endpoint.get(&member.stats().key()).cloned()
    }

    fn cache(&self, snapshot: &Snapshot, member: &Member, service: &S) {
        let mut made = self.made.lock();
        let by_endpoint = made.entry(Arc::clone(snapshot.service())).or_default();

        // Services of endpoints that left are dropped here, so there are never more than endpoints.
        let members = snapshot.members();
        if by_endpoint.len() >= members.len() {
            by_endpoint.retain(|key, _| members.iter().any(|member| member.stats().key() == *key));
        }
        by_endpoint.insert(member.stats().key(), service.clone());
    }

    /// Returns the service of an endpoint when it is ready. An error includes the outcome to record
    /// for the endpoint.
    async fn ready<R>(
        mut self,
        snapshot: Arc<Snapshot>,
        member: Arc<Member>,
        timeout: Duration,
    ) -> Result<S, (Outcome, Cause)>
    where
        S: Service<R, Error: Into<Cause>>,
    {
        let timeout = with_time_to_resolve(timeout, member.endpoint());
        // Without a limit no timer is needed, and so no tokio runtime.
        let limit = (timeout < Duration::MAX).then(|| Deadline::after(timeout));
        let made = Deadline::within(limit, self.service_of(&snapshot, &member)).await;
        let made = made.unwrap_or_else(|| Err(format!("no connection within {timeout:?}").into()));
        let mut service = made.map_err(|cause| (Outcome::ConnectFailed, cause))?;

        if let Err(error) = poll_fn(|cx| service.poll_ready(cx)).await {
            // By tower's contract a service that failed to become ready must be discarded.
            if let Some(made) = self.made.lock().get_mut(snapshot.service()) {
                made.remove(&member.stats().key());
            }
            return Err((Outcome::Failed, error.into()));
        }
        Ok(service)
    }
}

impl<M, S, K, C, R> Service<R> for Balanced<M, S, K, C>
where
    M: Service<Arc<Endpoint>, Response = S, Error: Into<Cause>, Future: Send>
        + Clone
        + Send
        + 'static,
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

    /// Balances one request. First plans the call: its deadline, its target and its retry policy.
    /// Then sends the request to an endpoint of that target, with retries as the plan allows.
    fn call(&mut self, request: R) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let BalanceLayer {
                destination,
                settings,
                ..
            } = this.layer.clone();

            // After `http_requests`, the head of the request can set the deadline and select a
            // route in the registry's rules. Otherwise `head` is `None`. It is lent twice, because
            // the time limits also apply to the wait for the rules.
            let (request, limits) =
                C::with_head(request, |head| TimeLimits::new(&settings, head.as_deref()));
            let rules = destination.begin(&limits).await;
            let (request, plan) = C::with_head(request, |head| {
                let subject = head.map_or(Subject::Opaque(None), Subject::Request);
                CallPlan::new(
                    &destination,
                    rules.as_deref(),
                    &settings,
                    limits,
                    subject,
                    PickRequest::any(),
                )
                .for_request()
            });

            this.send_with_retries(&plan, request).await
        })
    }
}

impl<M, S, K, C> Balanced<M, S, K, C>
where
    M: Service<Arc<Endpoint>, Response = S, Error: Into<Cause>> + Clone,
    S: Clone,
{
    /// Makes the attempts of one call, until one has a response for the caller or the call fails.
    ///
    /// An attempt has two steps:
    /// 1. Get a ready service for an endpoint. The request is not used yet, so any request can move
    ///    on to another endpoint if this fails.
    /// 2. Call that service, which consumes the request. From here on a retry needs a copy, and `C`
    ///    makes one only if the layer was built with [`BalanceLayer::retry_undelivered`].
    ///
    /// `K` judges a response by its type, and decides when the call has ended.
    async fn send_with_retries<R>(
        self,
        plan: &CallPlan<'_>,
        mut request: R,
    ) -> Result<K::Response, Error>
    where
        S: Service<R, Error: Into<Cause>>,
        K: Keep<S::Response>,
        C: CopyRequest<R>,
    {
        let deadline = plan.limits.deadline;
        let mut ready_service = move |target: CallTarget<'_>, member| {
            self.clone()
                .ready::<R>(target.balancer.snapshot(), member, target.connect_timeout)
        };
        let mut attempts = AttemptLog::new(plan)?;
        let mut next_pick = attempts.first_pick(Refused::Lost).await;

        loop {
            // `connect` makes the retries of step 1 itself. Without a pick, it fails the call.
            let (mut service, attempt) = attempts.connect(next_pick, &mut ready_service).await?;
            let (admitted, attempt) = C::with_head(request, |head| match head {
                Some(head) => attempts.admit(attempt, Some(&CallView::of_head(head))),
                None => Ok(attempt),
            });
            let mut attempt = attempt?;

            // Copy first, so that a retry does not inherit the headers of this attempt.
            let copy = C::copy(&admitted);
            let (sent, _) = C::with_head(admitted, |head| {
                head.map(|head| attempt.add_headers(&head.method, &mut head.headers, deadline))
            });
            let calling = service.call(sent).instrument(attempt.span.0.clone());

            (request, next_pick) = match Deadline::within(deadline, calling).await {
                Some(Ok(response)) => {
                    match accept_or_retry::<K, _, _>(plan, &mut attempts, attempt, response, copy) {
                        AttemptOutcome::Accept(response) => return Ok(response),
                        AttemptOutcome::Retry(copy, pick) => (copy, pick),
                    }
                }
                Some(Err(error)) => {
                    let error: Cause = error.into();
                    let may_retry = if Fault::is_refusal(&*error) {
                        // The server has not processed the request, and is not at fault.
                        attempt.picked.expect_no_response();
                        attempts.note(&attempt, Reason::Connect, error);
                        plan.retry.on_connect
                    } else {
                        // The service failed after it received the request, which may have taken
                        // effect. So retry only a request that is safe to repeat.
                        attempts.fail(attempt, Outcome::Failed, Reason::Broken, error);
                        plan.repeatable && plan.retry.on_broken
                    };
                    match copy {
                        Some(copy) if may_retry => (copy, attempts.pick_again()),
                        _ => return Err(attempts.take_error().into()),
                    }
                }
                None => {
                    let cause = "no response in time".into();
                    attempts.fail(attempt, Outcome::Failed, Reason::Deadline, cause);
                    return Err(attempts.take_error().into());
                }
            };
            if next_pick.is_none() && attempts.is_refused_in_drain() {
                next_pick = Box::pin(attempts.pick_after_refusal()).await;
            }
        }
    }
}

/// What follows an attempt that got a response.
#[allow(
    clippy::large_enum_variant,
    reason = "it is returned and taken apart at once"
)]
enum AttemptOutcome<T, R> {
    /// The caller gets this response, even if it has an error status.
    Accept(T),
    /// The response is discarded, and this copy of the request goes to the picked endpoint. Without
    /// one, it waits for a restart.
    Retry(R, Option<Box<PickGuard>>),
}

/// Ends an attempt that got a response. The call is retried if there is a `copy` of the request
/// and an endpoint for it, now or after a restart. Either way, the outcome of the response is recorded
/// for the endpoint that sent it.
fn accept_or_retry<K: Keep<T>, T, R>(
    plan: &CallPlan<'_>,
    attempts: &mut AttemptLog<'_>,
    mut attempt: OpenAttempt,
    mut response: T,
    copy: Option<R>,
) -> AttemptOutcome<K::Response, R> {
    if let Some((status, headers)) = K::head(&mut response) {
        record_response(
            &attempt.span,
            None,
            (status, &*headers),
            &mut attempt.picked,
        );
    }

    if let Some(copy) = copy
        && note_for_retry::<K, _>(plan, attempts, &attempt, &mut response).is_some()
        && let pick = attempts.pick_again()
        && (pick.is_some() || attempts.is_refused_in_drain())
    {
        attempt.picked.label.record.is_retried = true;
        match K::undelivered(&response) {
            Some(undelivered) => attempt.picked.finish(undelivered.outcome()),
            // `keep` is called here only to judge the response.
            None => drop(K::keep(response, *attempt.picked)),
        }
        return AttemptOutcome::Retry(copy, pick);
    }

    // `keep` judges the response, and counts the call as in flight until it ends.
    match K::head(&mut response) {
        Some((status, headers)) => plan.answered(status, headers, &mut attempt.picked),
        None => plan.succeeded(),
    }
    AttemptOutcome::Accept(K::keep(response, *attempt.picked))
}

/// Records the attempt as failed, if the plan retries this response: one that the server has
/// marked as undelivered, or one with a retryable status. Returns `None` otherwise.
fn note_for_retry<K: Keep<R>, R>(
    plan: &CallPlan<'_>,
    attempts: &mut AttemptLog<'_>,
    attempt: &OpenAttempt,
    response: &mut R,
) -> Option<()> {
    let (reason, cause) = match K::undelivered(response) {
        // The application has not seen the request, as after a failed connection.
        Some(undelivered) if plan.retry.on_connect => (Reason::Connect, undelivered.to_string()),
        _ => {
            let (status, headers) = K::head(response)?;
            if !plan.follows_response(status, headers) {
                return None;
            }
            (Reason::Status, format!("status {}", status.as_u16()))
        }
    };

    attempts.note(attempt, reason, cause.into());
    Some(())
}
