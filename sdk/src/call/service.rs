//! The HTTP client of one service: what its calls share, and where each call goes.
//!
//! A call goes to the service itself or to where the registry's rules lead it. `preparation` and `retry_loop` carry it
//! out.

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use http::{HeaderName, Request, Response};
use parking_lot::RwLock;
use tokio::time::Instant;

use super::attempt::AttemptObserver;
use super::attempt_log::AttemptLog;
use super::limiter::Limiter;
use super::normalize_request::BoxedRequest;
use super::preparation::{PendingCall, boxed};
use super::resolved_rules::ResolvedRules;
use super::response_body::ResponseBody;
use super::rules_watch::{RulesState, ServiceRules};
use super::settings::HttpSettings;
use super::stats::CallStats;
use super::upstream::{CallTarget, Upstream};
use crate::balance::{Balancer, PickRequest, hash};
use crate::endpoint::EndpointKey;
use crate::error::{CallError, Error, Reason};
use crate::net::{Pool, RequestBody};
use crate::retry::RetryBudget;
use crate::route::CallView;

/// The hash of a call for consistent hashing, in the extensions of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKey(pub u64);

impl HashKey {
    /// Returns the hash of a key, such as a user's name: `request.extensions_mut().insert(HashKey::of("user:7"))`.
    #[must_use]
    pub fn of(key: impl AsRef<[u8]>) -> Self {
        Self(hash::key(key.as_ref()))
    }
}

/// Calls one service over HTTP. Clones share the connection pool, the balancer and the retry budget. Build one per
/// runtime, because a connection lives on the runtime that opened it.
pub struct HttpService<B> {
    shared: Arc<Shared<B>>,
    hash_header: Option<HeaderName>,
}

struct Shared<B> {
    /// None if the registry's rules are not followed.
    rules: Option<Arc<ServiceRules>>,
    balancer: Balancer,
    /// Whether calls no longer wait for the registry's first responses.
    answered: AtomicBool,
    upstream: Upstream<B>,
    /// Other services to which rules lead.
    other_upstreams: RwLock<HashMap<Arc<str>, Arc<Upstream<B>>>>,
    budget: Arc<RetryBudget>,
    stats: Arc<CallStats>,
    settings: HttpSettings,
}

impl<B> Clone for HttpService<B> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), hash_header: self.hash_header.clone() }
    }
}

impl<B> fmt::Debug for HttpService<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpService").field("balancer", &self.shared.balancer).finish_non_exhaustive()
    }
}

impl<B: RequestBody> HttpService<B> {
    /// Builds a client over a balancer, with default settings and its own retry budget.
    #[must_use]
    pub fn new(balancer: Balancer) -> Self {
        Self::with(balancer, HttpSettings::default(), Arc::default())
    }

    /// Builds a client over a balancer, with settings and a retry budget that may be shared.
    #[must_use]
    pub fn with(balancer: Balancer, settings: HttpSettings, budget: Arc<RetryBudget>) -> Self {
        Self::following(None, balancer, settings, budget, Arc::default())
    }

    /// Builds a client whose calls follow rules, with counters that may be shared.
    pub(crate) fn following(
        rules: Option<Arc<ServiceRules>>,
        balancer: Balancer,
        settings: HttpSettings,
        budget: Arc<RetryBudget>,
        stats: Arc<CallStats>,
    ) -> Self {
        let (upstream, other_upstreams) = (Upstream::new(&settings), RwLock::default());
        let answered = AtomicBool::new(false);
        let shared = Shared { rules, balancer, answered, upstream, other_upstreams, budget, stats, settings };
        Self { shared: Arc::new(shared), hash_header: None }
    }

    /// Hashes each call by the value of a request header, for hash policies. A [`HashKey`] in the request's extensions
    /// takes precedence, and a request without the header goes to any endpoint.
    #[must_use]
    pub fn hash_by_header(self, name: HeaderName) -> Self {
        Self { hash_header: Some(name), ..self }
    }

    /// Returns the state of the registry's rules for the service; none when this client does not follow them.
    #[must_use]
    pub fn rules(&self) -> Option<RulesState> {
        self.shared.rules.as_ref().map(|rules| rules.state().borrow().clone())
    }

    /// Waits until the registry's rules are known, so that no call ignores them. Returns whether they are known in
    /// time. Returns true immediately when this client does not follow them.
    pub async fn rules_known(&self, timeout: Duration) -> bool {
        let Some(rules) = &self.shared.rules else { return true };
        let mut state = rules.state();
        let known = state.wait_for(|state| !matches!(state, RulesState::Unknown));
        matches!(tokio::time::timeout(timeout, known).await, Ok(Ok(_)))
    }

    /// Returns the balancer.
    #[must_use]
    pub fn balancer(&self) -> &Balancer {
        &self.shared.balancer
    }

    /// Returns the connection pool, to count or close connections.
    #[must_use]
    #[doc(hidden)]
    pub fn pool(&self) -> &Pool<EndpointKey, B> {
        &self.shared.upstream.pool
    }

    /// Returns the counters of calls, which may outlive this client.
    #[must_use]
    pub fn stats(&self) -> &Arc<CallStats> {
        &self.shared.stats
    }

    /// Returns the concurrency limit, if the settings enable it.
    #[must_use]
    #[doc(hidden)]
    pub fn limiter(&self) -> Option<&Limiter> {
        self.shared.upstream.limiter.as_ref()
    }

    /// Sends a request to an endpoint of the service. For hash policies, the request's extensions contain a
    /// [`HashKey`]. The first calls wait for the registry's first response: [`crate::ClientBuilder::discover_timeout`].
    ///
    /// # Errors
    /// [`CallError`] when no response headers arrived; [`super::Reason`] says what is true then.
    pub async fn send(&self, request: Request<B>) -> Result<Response<ResponseBody<B>>, Box<CallError>> {
        let by_header = || Some(HashKey::of(request.headers().get(self.hash_header.as_ref()?)?));
        let hash = request.extensions().get::<HashKey>().copied().or_else(by_header);
        self.send_hashed(request, hash.map(|key| key.0)).await
    }

    /// Sends a GET request for a path with its query, such as `/users?page=2`.
    ///
    /// # Errors
    /// As [`Self::send`], and [`super::Reason::Request`] for an invalid path.
    pub async fn get(&self, path: &str) -> Result<Response<ResponseBody<B>>, Box<CallError>>
    where
        B: Default,
    {
        let mut request = Request::new(B::default());
        match path.parse() {
            Ok(uri) => *request.uri_mut() = uri,
            Err(error) => return Err(self.invalid(format!("invalid path {path:?}: {error}"))),
        }
        self.send(request).await
    }

    #[cold]
    fn invalid(&self, cause: String) -> Box<CallError> {
        let (any, shared) = (PickRequest::any(), &self.shared);
        let mut log = AttemptLog::new(&shared.balancer, &shared.budget, &any, 1);
        log.reason = Reason::Request;
        let mut error = log.take_error();
        error.cause = Some(cause.into());
        error
    }

    /// Sends a request as [`Self::send`] to the endpoint of a key, for hash policies.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_by_key(
        &self,
        key: impl AsRef<[u8]>,
        request: Request<B>,
    ) -> Result<Response<ResponseBody<B>>, Box<CallError>> {
        let hash = HashKey::of(key).0;
        self.send_hashed(request, Some(hash)).await
    }

    /// Sends a request as [`Self::send`], with the hash as an argument.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub fn send_hashed(
        &self,
        request: Request<B>,
        hash: Option<u64>,
    ) -> impl Future<Output = Result<Response<ResponseBody<B>>, Box<CallError>>> {
        self.send_boxed(boxed(request), hash, None)
    }

    /// Sends a request as [`Self::send_hashed`], and reports the endpoint of each attempt when it begins.
    #[doc(hidden)]
    pub fn send_observed(
        &self,
        request: Request<B>,
        hash: Option<u64>,
        observer: AttemptObserver<'_>,
    ) -> impl Future<Output = Result<Response<ResponseBody<B>>, Box<CallError>>> {
        self.send_boxed(boxed(request), hash, Some(observer))
    }

    async fn send_boxed(
        &self,
        request: BoxedRequest<B>,
        hash: Option<u64>,
        observer: Option<AttemptObserver<'_>>,
    ) -> Result<Response<ResponseBody<B>>, Box<CallError>> {
        let shared = &*self.shared;
        shared.stats.begin();
        if !shared.answered.load(Relaxed) {
            Box::pin(shared.first_answers()).await;
        }
        let (budget, stats) = (&*shared.budget, &*shared.stats);
        let begun = Instant::now();
        let call = PendingCall { request, hash, observer, begun, budget, stats };
        let result = match shared.rules.as_ref().and_then(|rules| rules.resolved()) {
            None => {
                let target = shared.default_target();
                // A block, because an async function would store the call twice.
                let sending = async {
                    let mut attempts = call.prepare(&target)?;
                    attempts.run().await
                };
                sending.await
            }
            Some(rules) => shared.send_by_rules(&rules, call).await,
        };
        match &result {
            Ok(_) => shared.stats.answered(begun),
            Err(error) => shared.stats.failed(error.reason),
        }
        result
    }
}

impl<B> Shared<B> {
    /// Waits for the first snapshot of the service and for its rules. After the timeout the call proceeds, and its error
    /// describes the state of the catalog.
    #[cold]
    async fn first_answers(&self) {
        let rules = async {
            if let Some(rules) = &self.rules {
                rules.known().await;
            }
        };
        let answers = async { tokio::join!(self.balancer.ready(), rules).0 };
        let known = match self.settings.response_timeout {
            Some(timeout) => tokio::time::timeout(timeout, answers).await.unwrap_or(false),
            None => answers.await,
        };
        // Without a registry there is nothing to wait for.
        self.answered.store(known || !self.balancer.has_source(), Relaxed);
    }

    /// Returns the target of calls that no rule leads elsewhere.
    fn default_target(&self) -> CallTarget<'_, B> {
        let settings = &self.settings;
        CallTarget {
            upstream: &self.upstream,
            balancer: &self.balancer,
            retry: &settings.retry,
            breaker: settings.breaker,
            connect_timeout: None,
            response_timeout: settings.response_timeout,
            call_timeout: settings.call_timeout,
            classifier: settings.judge,
        }
    }
}

impl<B: RequestBody> Shared<B> {
    /// Sends a call to where the rules lead it, with the changes that they define.
    async fn send_by_rules(
        &self,
        resolved: &ResolvedRules,
        mut call: PendingCall<'_, B>,
    ) -> Result<Response<ResponseBody<B>>, Box<CallError>> {
        let chosen = resolved.rules.choose(&CallView::of(&call.request), call.hash, resolved.next_turn());
        call.hash = chosen.hash;
        chosen.change_request(call.request.headers_mut());
        if let Some(rewrite) = &chosen.action.rewrite {
            rewrite.apply(call.request.uri_mut());
        }
        let (rule, balancer) = resolved.healthy_target(&chosen);
        let other = match rule.service.eq_ignore_ascii_case(resolved.rules.service()) {
            true => None,
            false => Some(self.other_upstream(&rule.service)),
        };
        let mut target = self.default_target();
        (target.upstream, target.balancer) = (other.as_deref().unwrap_or(&self.upstream), balancer);
        target.retry = chosen.action.retry.as_ref().unwrap_or(target.retry);
        target.connect_timeout = rule.connect_timeout;
        let timeout = chosen.action.timeout.or(rule.request_timeout);
        target.call_timeout = [target.call_timeout, timeout].into_iter().flatten().min();
        let connections = rule.connections_max.unwrap_or(u32::MAX);
        target.breaker.connections_max = target.breaker.connections_max.min(connections);
        let mut response = call.prepare(&target)?.run().await?;
        if chosen.changes_response() {
            chosen.change_response(response.headers_mut());
        }
        Ok(response)
    }

    /// Returns the upstream of another service, built by the first call to it.
    fn other_upstream(&self, service: &Arc<str>) -> Arc<Upstream<B>> {
        if let Some(upstream) = self.other_upstreams.read().get(service) {
            return Arc::clone(upstream);
        }
        let mut upstreams = self.other_upstreams.write();
        let other = || {
            let mut settings = self.settings.clone();
            settings.pool.dialer = settings.pool.dialer.for_service(service);
            Arc::new(Upstream::new(&settings))
        };
        Arc::clone(upstreams.entry(Arc::clone(service)).or_insert_with(other))
    }
}

impl<B: RequestBody> tower_service::Service<Request<B>> for HttpService<B> {
    type Response = Response<ResponseBody<B>>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.send(request).await?) })
    }
}
