//! The middleware. It runs a request through the SDK's retry loop, and reqwest sends the attempts.

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::header::HOST;
use http::request::Parts;
use http::{Extensions, HeaderValue, Uri};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Empty};
use parking_lot::Mutex;
use reqwest::{Body, Request, Response, Url};
use reqwest_middleware::{Error, Middleware, Next, Result};

use super::destinations::Destinations;
use super::endpoint_urls::EndpointUrls;
use super::proxy::Proxies;
use super::redirect::service_of;
use super::transport::Sender;
use crate::balance::{Balancer, PickRequest};
use crate::call::{CallPlan, Deadline, HttpSettings, Subject, TimeLimits, Upstream};
use crate::directory::Directory;
use crate::error::{CallError, Reason};
use crate::net::{Dialer, Protocol, ReplayBody};
use crate::retry::RetryBudget;

/// Balances requests whose host is the name of a service. The endpoint's port replaces the one of
/// the URL; the `Host` header keeps the URL's value. `https://` requests pass unchanged, because a
/// certificate is for the name: use [`crate::Client::service_with`] for them. With a
/// [`crate::Client`], requests follow the registry's rules like those of [`crate::Client::http`].
///
/// For hash policies the request's extensions contain a [`crate::call::HashKey`]. Failures are a
/// [`crate::call::CallError`] within [`Error::Middleware`]. Timeouts that are set in reqwest,
/// failures after a redirect and errors of other middlewares stay as they are.
///
/// The client keeps its settings, with these limits, which [`crate::Client::service`] does not
/// have:
///
/// - **Add this middleware last.** It learns from the body whether a request was sent, so later
///   middlewares see every body as a stream. One that refuses a stream gets the plain request, and
///   then only idempotent requests are retried.
/// - reqwest sends the same `Host` after a redirect. So a GET or HEAD that is redirected to another
///   host is sent once more, with the endpoint's address as `Host`. For other methods, use
///   [`Self::address_as_host`].
/// - A redirect that needs the body again, such as 307, is followed within the endpoint regardless
///   of the client's policy. One to another host is returned.
/// - An error of reqwest does not say whether it concerns a request or its redirect. So once a
///   request is being sent, only an idempotent one is repeated. A POST fails even if an HTTP/2
///   server has refused it with `GOAWAY` or `REFUSED_STREAM`.
/// - reqwest asks the DNS for the host of a redirect, also for that of the service. If that fails, a
///   GET or HEAD is sent once more to read the location, which is followed within the endpoint.
///   Status 303, and other methods unless they keep a body, need a relative `Location` or
///   [`Self::address_as_host`].
/// - reqwest applies `no_proxy` to the endpoint's address. If the variable exempts only the name of
///   the service, the call fails before anything is sent. Add the addresses, or set a
///   [`Self::direct_client`].
/// - Instances in the mesh are called in plaintext, which needs permissive mode. In strict mode the
///   call fails, and its error says so.
///
/// ```
/// use callboard::watch::Catalog;
/// use callboard::balance::Endpoint;
/// use callboard::reqwest::Balance;
/// use reqwest_middleware::ClientBuilder;
///
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let client = ClientBuilder::new(reqwest::Client::new())
///     .with(Balance::new(&catalog))
///     .build();
/// let call = client.get("http://users/7").send();
/// # drop(call);
/// ```
#[derive(Clone)]
pub struct Balance {
    destinations: Arc<Destinations>,
    urls: Arc<EndpointUrls>,
    settings: HttpSettings,
    /// None if connections are left to reqwest.
    proxies: Option<Arc<Proxies>>,
    address_as_host: bool,
    upstreams: Arc<Mutex<Upstreams>>,
}

/// By the name of the service.
type Upstreams = HashMap<Arc<str>, Arc<Upstream<()>>>;

impl Balance {
    /// Builds the middleware over a client, a fixed catalog or a directory, with three attempts at
    /// most and its own retry budget. The wait for a response is limited by deadlines and by
    /// reqwest's timeouts.
    #[must_use]
    pub fn new(directory: impl Into<Directory>) -> Self {
        Self::with(directory, 3, Arc::default())
    }

    /// Builds the middleware with a maximum number of attempts, at most 8, and a retry budget that
    /// may be shared. Above 1, an endpoint that could not be reached does not count as an
    /// attempt.
    #[must_use]
    pub fn with(
        directory: impl Into<Directory>,
        attempts_max: usize,
        budget: Arc<RetryBudget>,
    ) -> Self {
        let settings = HttpSettings::without_timeout(attempts_max);
        let proxies = Some(Arc::new(Proxies::from_env(None)));
        Self {
            destinations: Arc::new(Destinations::new(directory.into(), budget)),
            urls: Arc::default(),
            settings,
            proxies,
            address_as_host: false,
            upstreams: Arc::default(),
        }
    }

    /// Sets timeouts, retries, hedging and limits, as for [`crate::Client::http_with`].
    ///
    /// # Errors
    /// [`crate::Error::Config`] for settings of connections, which are reqwest's: TLS, HTTP/2 and
    /// their number.
    pub fn settings(self, settings: HttpSettings) -> std::result::Result<Self, crate::Error> {
        if let Some((setting, what)) = unsupported_setting(&settings) {
            let reason = format!(
                "reqwest::Balance does not support {what}, because reqwest opens the connections"
            );
            return Err(crate::Error::Config { setting, reason });
        }

        // The upstreams hold limits that are built from the settings, so they start anew.
        Ok(Self {
            settings,
            upstreams: Arc::default(),
            ..self
        })
    }

    /// Sets the client for services that the variable `no_proxy` exempts by name, while
    /// `http_proxy` applies to the addresses of their endpoints. Build it with `no_proxy()`.
    /// Later middlewares do not see its requests.
    #[must_use]
    pub fn direct_client(self, client: reqwest::Client) -> Self {
        Self {
            proxies: Some(Arc::new(Proxies::from_env(Some(client)))),
            ..self
        }
    }

    /// Sends every request through the remaining middlewares and the client, without a connect
    /// timeout and without regard to `no_proxy`. For a client whose proxy settings are made in
    /// code; give it a `connect_timeout`.
    #[must_use]
    pub fn leave_connections_to_reqwest(self) -> Self {
        Self {
            proxies: None,
            ..self
        }
    }

    /// Sends the endpoint's address as `Host` unless a request has that header, so that it changes
    /// after a redirect.
    #[must_use]
    pub fn address_as_host(self) -> Self {
        Self {
            address_as_host: true,
            ..self
        }
    }

    /// Handles one request of a reqwest client. If the host of its URL names a service, this sends
    /// it to an endpoint of that service, with retries. Any other request is passed on unchanged.
    async fn call(
        &self,
        mut request: Request,
        extensions: &mut Extensions,
        next: Next<'_>,
    ) -> Result<Response> {
        let Some(service) = service_of(request.url()) else {
            return next.run(request, extensions).await;
        };
        let destination = self.destinations.of(service).map_err(Error::middleware)?;

        // With `address_as_host`, reqwest derives `Host` from the endpoint's address, unless the
        // caller has set the header. Check that now, because `take_parts` adds a missing `Host`.
        let has_own_host = request.headers().contains_key(HOST);
        let host_from_url = self.address_as_host && !has_own_host;
        let (mut head, body) = take_parts(&mut request, extensions)?;

        // reqwest's timeout becomes the deadline for all attempts together, unless the extensions
        // of the request already have an earlier `Deadline`.
        let timeout = request.timeout().copied().map(Deadline::after);
        if let Some(deadline) = timeout.into_iter().chain(head.extensions.remove()).min() {
            head.extensions.insert(deadline);
        }

        // `no_proxy` may exempt the name of the service but not the addresses of its endpoints. The
        // sender then needs the proxy settings, to bypass the proxy. It does not need them if the
        // name itself goes through the proxy.
        let proxies = self
            .proxies
            .as_deref()
            .filter(|proxies| !proxies.apply_to(&head.uri));

        // `begin` counts the call and returns the registry's routing rules, for which the first
        // calls wait. The plan applies them: it fixes the target, the timeouts and the retries.
        let limits = TimeLimits::new(&self.settings, Some(&head));
        let rules = destination.begin(&limits).await;
        let subject = Subject::Request(&mut head);
        let plan = CallPlan::new(
            &destination,
            rules.as_deref(),
            &self.settings,
            limits,
            subject,
            PickRequest::any(),
        );

        // The rules may route the call to another service, so use the balancer of the plan, and not
        // the one from above.
        let upstream = self.upstream(plan.target.balancer);
        let sender = Sender {
            template: request,
            next,
            urls: &self.urls,
            extensions: Mutex::new(extensions),
            proxies,
            host_from_url,
            has_own_host,
        };

        let mut request = Box::new(http::Request::from_parts(head, body));
        let to_reqwest_error = |error| into_error(error, timeout);
        let mut retry_loop = upstream
            .prepare(&plan, &sender, &mut request, None)
            .map_err(to_reqwest_error)?;
        let response = retry_loop.run(request).await.map_err(to_reqwest_error)?;
        Ok(response.map(Body::wrap).into())
    }

    /// Returns the state that the calls to a balancer's service share.
    fn upstream(&self, balancer: &Balancer) -> Arc<Upstream<()>> {
        let new = || Arc::new(Upstream::new(&self.settings, ()));
        let snapshot = balancer.snapshot();
        // Unknown names from URLs must not fill the map.
        if snapshot.members().is_empty() {
            return new();
        }

        let mut upstreams = self.upstreams.lock();
        let name = Arc::clone(snapshot.service());
        Arc::clone(upstreams.entry(name).or_insert_with(new))
    }
}

impl fmt::Debug for Balance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balance")
            .field("directory", &self.destinations.directory)
            .finish_non_exhaustive()
    }
}

impl Middleware for Balance {
    // The expansion of `#[async_trait]`.
    fn handle<'a, 'b, 'c, 'f>(
        &'a self,
        request: Request,
        extensions: &'b mut Extensions,
        next: Next<'c>,
    ) -> Pin<Box<dyn Future<Output = Result<Response>> + Send + 'f>>
    where
        'a: 'f,
        'b: 'f,
        'c: 'f,
        Self: 'f,
    {
        Box::pin(self.call(request, extensions, next))
    }
}

/// Returns the first setting that concerns connections: its name, and what it asks for.
fn unsupported_setting(settings: &HttpSettings) -> Option<(&'static str, &'static str)> {
    const CONNECTION_LIMIT: &str = "a limit on connections";
    let HttpSettings { pool, breaker, .. } = settings;
    let default = HttpSettings::default().pool;

    if !matches!(pool.dialer, Dialer::Tcp) {
        Some(("pool.dialer", "TLS or another dialer"))
    } else if pool.protocol != Protocol::Http1 {
        Some(("pool.protocol", "a choice of the protocol"))
    } else if pool.idle_max != default.idle_max {
        Some(("pool.idle_max", CONNECTION_LIMIT))
    } else if pool.connections_max != default.connections_max {
        Some(("pool.connections_max", CONNECTION_LIMIT))
    } else if breaker.connections_max != u32::MAX || breaker.pending_max != u32::MAX {
        Some(("breaker", CONNECTION_LIMIT))
    } else {
        None
    }
}

/// Returns `host[:port]` as in the URL.
fn authority(url: &Url) -> std::result::Result<HeaderValue, http::header::InvalidHeaderValue> {
    let host = url.host_str().unwrap_or_default();
    match url.port() {
        Some(port) => HeaderValue::try_from(format!("{host}:{port}")),
        None => HeaderValue::from_str(host),
    }
}

/// Takes the headers and the body out of a request. A body in memory can be sent again, whatever
/// its size.
fn take_parts(request: &mut Request, extensions: &Extensions) -> Result<(Parts, ReplayBody<Body>)> {
    let (mut head, ()) = http::Request::new(()).into_parts();
    head.method = request.method().clone();
    head.uri = request
        .url()
        .as_str()
        .parse::<Uri>()
        .map_err(Error::middleware)?;
    head.headers = std::mem::take(request.headers_mut());
    head.headers
        .entry(HOST)
        .or_insert(authority(request.url()).map_err(Error::middleware)?);
    head.extensions = extensions.clone();

    let Some(body) = request.body_mut().take() else {
        return Ok((head, ReplayBody::empty()));
    };
    // A streamed body has no bytes yet.
    let length = body.as_bytes().map(<[u8]>::len);
    let mut body = ReplayBody::new(body);
    if let Some(length) = length {
        body.keep_ready(length)?;
    }
    Ok((head, body))
}

/// Converts the error of a call. `timeout` is the one that the request had in reqwest's terms.
fn into_error(mut error: Box<CallError>, timeout: Option<Deadline>) -> Error {
    // If the last attempt failed in a later middleware, the caller gets that error unchanged.
    let of_middleware = error.attempts.pop_if(|attempt| attempt.cause.is::<Error>());
    if let Some(Ok(error)) = of_middleware.map(|attempt| attempt.cause.downcast()) {
        return *error;
    }

    // The same holds for a timeout of reqwest's client, so that `is_timeout` keeps working.
    let of_client = error.attempts.pop_if(|attempt| {
        attempt
            .cause
            .downcast_ref()
            .is_some_and(reqwest::Error::is_timeout)
    });
    if let Some(Ok(error)) = of_client.map(|attempt| attempt.cause.downcast()) {
        return Error::Reqwest(*error);
    }

    // `call` has turned the request's timeout into a deadline, but the caller expects a timeout.
    if error.reason == Reason::Deadline && timeout.is_some_and(|timeout| timeout.left().is_none()) {
        error.reason = Reason::Timeout;
        return Error::Reqwest(timed_out(error.into()));
    }
    Error::middleware(crate::Error::from(error))
}

/// Returns an error for which `is_timeout` is true. reqwest has no constructor, but converts the
/// errors of bodies.
fn timed_out(cause: crate::Error) -> reqwest::Error {
    let cause = io::Error::new(io::ErrorKind::TimedOut, cause);
    let failing = Empty::<Bytes>::new()
        .map_err(io::Error::other)
        .with_trailers(std::future::ready(Some(Err(cause))));
    match Pin::new(&mut Body::wrap(failing)).poll_frame(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(Err(error))) => error,
        _ => unreachable!("the body has nothing but its error"),
    }
}
