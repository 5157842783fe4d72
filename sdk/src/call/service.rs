//! The HTTP client of one service, with the SDK's own connections.

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::UPGRADE;
use http::request::Parts;
use http::{HeaderName, Method, Request, Response};
use hyper::body::Incoming;
use parking_lot::RwLock;

use super::attempt::AttemptObserver;
use super::attempt_log::AttemptLog;
use super::declared_protocol::{Declared, DeclaredProtocol};
use super::destination::Destination;
use super::fault::Fault;
use super::limiter::Limiter;
use super::normalize_request::BoxedRequest;
use super::plan::{CallPlan, HashKey, Subject};
use super::resolved_rules::TargetView;
use super::response_body::ResponseBody;
use super::rules_watch::RulesState;
use super::settings::HttpSettings;
use super::stats::CallStats;
use super::tcp::Connector;
use super::time_limits::TimeLimits;
use super::transport::{SendFailure, Transport};
use super::upstream::Upstream;
use crate::balance::{Balancer, PickRequest};
use crate::endpoint::EndpointKey;
use crate::error::{CallError, Error, Reason};
use crate::net::{
    Bounds, ConnectError, Peer, Pool, PoolSettings, PooledConnection, Protocol, ReplayBody,
    RequestBody, Upload, has_header,
};
use crate::retry::RetryBudget;
use crate::snapshot::Member;

/// Calls one service over HTTP. Clones share the connection pool, the balancer and the retry
/// budget. Build one per runtime, because a connection lives on the runtime that opened it.
///
/// With a balancer from [`crate::Client::balancer`], calls follow the registry's rules and count in
/// the client's metrics, and the client stays alive.
///
/// ```no_run
/// use callboard::balance::Policy;
///
/// # async fn example(client: &callboard::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let users = client.http::<String>("users", Policy::default())?;
/// let response = users.send(http::Request::put("/users/7").body("Ada".to_owned())?).await?;
/// println!("{} from {}", response.status(), response.body().endpoint().id());
/// # Ok(())
/// # }
/// ```
pub struct HttpService<B> {
    shared: Arc<Shared<B>>,
    /// None if all calls use the protocol of the settings.
    declared_http2: Option<Arc<DeclaredHttp2<B>>>,
    hash_header: Option<HeaderName>,
}

/// The connections for the time in which the service declares HTTP/2.
struct DeclaredHttp2<B> {
    protocol: DeclaredProtocol,
    shared: Shared<B>,
}

struct Shared<B> {
    destination: Destination,
    upstream: PooledUpstream<B>,
    /// Other services to which rules lead.
    other_upstreams: RwLock<HashMap<Arc<str>, Arc<PooledUpstream<B>>>>,
    settings: HttpSettings,
}

type PooledUpstream<B> = Upstream<Pool<EndpointKey, B>>;

impl<B> Clone for HttpService<B> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            declared_http2: self.declared_http2.clone(),
            hash_header: self.hash_header.clone(),
        }
    }
}

impl<B> fmt::Debug for HttpService<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpService")
            .field("balancer", &self.shared.destination.balancer)
            .finish_non_exhaustive()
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
        let destination = Destination::dialed_by(&settings.pool.dialer, balancer, budget);
        Self {
            shared: Arc::new(Shared::new(destination, settings)),
            declared_http2: None,
            hash_header: None,
        }
    }

    /// Makes calls use HTTP/2 while the service declares it.
    pub(crate) fn follow_declared_protocol(mut self) -> Self {
        let destination = &self.shared.destination;
        let mut settings = self.shared.settings.clone();

        // A declaration is about the main port of the instances.
        let snapshot = destination.balancer.snapshot();
        let (_, named_port) = callboard_proto::ports::split(snapshot.service());
        if named_port.is_some() || settings.pool.protocol == Protocol::Http2 {
            return self;
        }

        settings.pool.protocol = Protocol::Http2;
        let rules = destination.rules.as_ref();
        self.declared_http2 = Some(Arc::new(DeclaredHttp2 {
            protocol: DeclaredProtocol::new(rules.and_then(|rules| rules.declarations())),
            shared: Shared::new(destination.clone(), settings),
        }));
        self
    }

    /// Returns the connections and the settings for a request.
    fn shared_for(&self, head: &Parts) -> &Shared<B> {
        let Some(http2) = &self.declared_http2 else {
            return &self.shared;
        };

        // An upgrade and a tunnel need HTTP/1.1.
        let needs_http1 = head.method == Method::CONNECT || has_header(&head.headers, &UPGRADE);
        if !needs_http1 && self.declared(&http2.protocol) == Declared::Http2 {
            &http2.shared
        } else {
            &self.shared
        }
    }

    /// Returns the protocol that the instances declare to which calls go now.
    #[must_use]
    pub(crate) fn declared(&self, protocol: &DeclaredProtocol) -> Declared {
        protocol.of(&self.shared.destination)
    }

    /// Hashes each call by the value of a request header, for hash policies. A [`HashKey`] in the
    /// request's extensions takes precedence, and a request without the header goes to any
    /// endpoint.
    #[must_use]
    pub fn hash_by_header(self, name: HeaderName) -> Self {
        Self {
            hash_header: Some(name),
            ..self
        }
    }

    /// Returns the state of the registry's rules for the service; none when this client does not
    /// follow them.
    #[must_use]
    pub fn rules(&self) -> Option<RulesState> {
        self.shared
            .destination
            .rules
            .as_ref()
            .map(|rules| rules.state().borrow().clone())
    }

    /// Waits until the registry's rules are known, so that no call ignores them. Returns whether
    /// they are known in time. Returns true immediately when this client does not follow them.
    pub async fn rules_known(&self, timeout: Duration) -> bool {
        let Some(rules) = &self.shared.destination.rules else {
            return true;
        };
        let mut state = rules.state();
        let known = state.wait_for(|state| !matches!(state, RulesState::Unknown));
        matches!(tokio::time::timeout(timeout, known).await, Ok(Ok(_)))
    }

    /// Returns the balancer.
    #[must_use]
    pub fn balancer(&self) -> &Balancer {
        &self.shared.destination.balancer
    }

    /// Returns where calls go: the targets of the registry's rules, or else the service itself.
    #[must_use]
    pub fn targets(&self) -> Vec<TargetView> {
        self.shared.destination.targets().views()
    }

    /// Returns a connector for other protocols with the same rules, settings, retry budget and
    /// counters.
    #[must_use]
    pub fn connector(&self) -> Connector {
        Connector::to(
            self.shared.destination.clone(),
            self.shared.settings.clone(),
        )
    }

    /// Closes the idle connections to endpoints that the registry no longer lists, and to services
    /// that rules no longer lead to.
    pub(crate) fn close_stale_connections(&self) {
        close_removed(&self.shared.upstream, self.balancer());

        let targets = self.targets();
        let mut other_upstreams = self.shared.other_upstreams.write();
        other_upstreams.retain(|service, upstream| {
            // Dropping an upstream closes its pool.
            let Some(target) = targets.iter().find(|target| target.service == *service) else {
                return false;
            };
            close_removed(upstream, &target.balancer);
            true
        });
    }

    /// Returns the connection pool, to count or close connections.
    #[must_use]
    pub(crate) fn pool(&self) -> &Pool<EndpointKey, B> {
        &self.shared.upstream.pool
    }

    /// Returns the counters of calls, which may outlive this client.
    #[must_use]
    pub fn stats(&self) -> &Arc<CallStats> {
        &self.shared.destination.stats
    }

    /// Returns the concurrency limit, if the settings enable it.
    #[must_use]
    pub(crate) fn limiter(&self) -> Option<&Limiter> {
        self.shared.upstream.limiter.as_ref()
    }

    /// Sends a request to an endpoint of the service. For hash policies, the request's extensions
    /// contain a [`HashKey`]. The first calls wait for the registry's first response:
    /// [`crate::ClientBuilder::discover_timeout`].
    ///
    /// # Errors
    /// [`CallError`] when no response headers arrived; [`super::Reason`] says what is true then.
    pub async fn send(
        &self,
        request: Request<B>,
    ) -> Result<Response<ResponseBody<B>>, Box<CallError>> {
        let hash = self.hash_key(&request).map(|key| key.0);
        self.send_hashed(request, hash).await
    }

    /// Returns the key in the extensions of a request, or else that of its hash header.
    fn hash_key(&self, request: &Request<B>) -> Option<HashKey> {
        if let Some(key) = request.extensions().get::<HashKey>() {
            return Some(*key);
        }
        let header = self.hash_header.as_ref()?;
        request.headers().get(header).map(HashKey::of)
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

    /// Fails a request that cannot be built. It counts as a call, so that metrics show it.
    #[cold]
    fn invalid(&self, cause: String) -> Box<CallError> {
        let destination = &self.shared.destination;
        let settings = &self.shared.settings;
        destination.stats.begin();

        let limits = TimeLimits::new(settings, None);
        let plan = CallPlan::new(
            destination,
            None,
            settings,
            limits,
            Subject::Opaque(None),
            PickRequest::any(),
        );

        match AttemptLog::new(&plan) {
            Ok(mut log) => log.refuse(Reason::Request, cause.into()),
            Err(deadline_passed) => deadline_passed,
        }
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
        self.send_boxed(Box::new(request.into_parts()), hash, None)
    }

    /// Sends a request as [`Self::send_hashed`], and reports the endpoint of each attempt when it
    /// begins.
    pub(crate) fn send_observed(
        &self,
        request: Request<B>,
        hash: Option<u64>,
        observer: AttemptObserver<'_>,
    ) -> impl Future<Output = Result<Response<ResponseBody<B>>, Box<CallError>>> {
        self.send_boxed(Box::new(request.into_parts()), hash, Some(observer))
    }

    /// Makes a call: every way to send ends here. The head and the body of the request are in a
    /// box, because every call copies its future.
    async fn send_boxed(
        &self,
        mut request: Box<(Parts, B)>,
        hash: Option<u64>,
        observer: Option<AttemptObserver<'_>>,
    ) -> Result<Response<ResponseBody<B>>, Box<CallError>> {
        // The limits come first, because they also bound the wait for the registry.
        let limits = TimeLimits::new(&self.shared.settings, Some(&request.0));
        let rules = self.shared.destination.begin(&limits).await;

        // Only now are the instances and their declarations known.
        let shared = self.shared_for(&request.0);
        let plan = CallPlan::new(
            &shared.destination,
            rules.as_deref(),
            &shared.settings,
            limits,
            Subject::Request(&mut request.0),
            hash.map_or_else(PickRequest::any, PickRequest::hash),
        );

        // Rules may lead to another service, which has connections and limits of its own.
        let other_service = plan.target.other_service;
        let other_upstream = other_service.map(|service| shared.other_upstream(service));
        let upstream = other_upstream.as_deref().unwrap_or(&shared.upstream);

        // HTTP/1.1 connections to removed endpoints end by their idle timeout.
        if shared.settings.pool.protocol == Protocol::Http2 {
            close_removed(upstream, plan.target.balancer);
        }

        let mut request = replayable(request);
        let mut retry_loop = upstream.prepare(&plan, shared, &mut request, observer)?;
        Ok(retry_loop.run(request).await?.map(ResponseBody))
    }
}

/// Joins the head and the body of a request in the form that attempts can send again.
#[expect(
    clippy::boxed_local,
    reason = "unboxing in the caller would enlarge its future"
)]
fn replayable<B: RequestBody>(request: Box<(Parts, B)>) -> BoxedRequest<B> {
    let (head, body) = *request;
    let body = if body.is_end_stream() {
        ReplayBody::empty()
    } else {
        ReplayBody::new(body)
    };
    Box::new(Request::from_parts(head, body))
}

/// Closes the connections of removed endpoints. Calls in flight on them finish.
fn close_removed<B: RequestBody>(upstream: &PooledUpstream<B>, balancer: &Balancer) {
    if let Some(listed) = upstream.changed_endpoints(balancer) {
        upstream
            .pool
            .retain(|key| listed.contains(key) || listed.contains(&key.twin()));
    }
}

impl<B: RequestBody> Shared<B> {
    fn new(destination: Destination, mut settings: HttpSettings) -> Self {
        if settings.pool.protocol == Protocol::Http2 {
            settings.pool.dialer.offer_http2();
        }

        let pool = Pool::pinging(settings.pool.clone(), destination.ping());
        Self {
            destination,
            upstream: Upstream::new(&settings, pool),
            other_upstreams: RwLock::default(),
            settings,
        }
    }

    /// Returns the upstream of another service, built by the first call to it.
    fn other_upstream(&self, service: &Arc<str>) -> Arc<PooledUpstream<B>> {
        if let Some(upstream) = self.other_upstreams.read().get(service) {
            return Arc::clone(upstream);
        }

        // Another call may have built it between the two locks.
        let mut upstreams = self.other_upstreams.write();
        let upstream = upstreams.entry(Arc::clone(service)).or_insert_with(|| {
            // With TLS, the dialer must expect the certificate of that service.
            let settings = PoolSettings {
                dialer: self.settings.pool.dialer.for_service(service),
                ..self.settings.pool.clone()
            };
            let pool = Pool::pinging(settings, self.destination.ping());
            Arc::new(Upstream::new(&self.settings, pool))
        });
        Arc::clone(upstream)
    }
}

impl<B: RequestBody> Transport<B> for Shared<B> {
    type Connection = PooledConnection<EndpointKey, B>;

    fn protocol(&self) -> Protocol {
        self.settings.pool.protocol
    }

    fn https_host(&self, authority: &str) -> Option<String> {
        self.settings.pool.dialer.https_host(authority)
    }

    fn takes_addresses(&self) -> bool {
        self.settings.pool.dialer.is_network()
    }

    async fn connect(
        &self,
        other_service: Option<&Arc<str>>,
        member: &Member,
        address: &Member,
        bounds: Bounds,
        fresh: bool,
    ) -> Result<Self::Connection, ConnectError> {
        let other_upstream = other_service.map(|service| self.other_upstream(service));
        let pool = &other_upstream.as_deref().unwrap_or(&self.upstream).pool;

        let endpoint = member.endpoint();
        let mesh = self.destination.mesh.dialer_for(endpoint).await;
        let peer = Peer {
            authority: endpoint.authority(),
            socket: address.endpoint().socket(),
            bounds,
            room_wait: self.settings.response_timeout,
            mesh,
        };

        // Connections with mutual TLS are pooled apart from the endpoint's plain ones.
        let key = address.stats().key();
        let key = if mesh.is_some() { key.twin() } else { key };
        pool.lease_to(key, &peer, fresh).await
    }

    async fn send(
        &self,
        connection: &mut Self::Connection,
        request: BoxedRequest<B>,
        upload: Option<&Upload<B>>,
    ) -> Result<Response<Incoming>, SendFailure<B>> {
        connection.send(*request).await.map_err(|error| {
            let fault = match Fault::of(&error.cause, upload) {
                Fault::Connection if connection.has_ping_complaint() => Fault::Pings,
                fault => fault,
            };
            // Other requests that share the connection would fail in the same way.
            if matches!(fault, Fault::Refused | Fault::Connection) {
                connection.retire();
            }
            SendFailure {
                fault,
                cause: error.cause.into(),
                request: error.request,
            }
        })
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
