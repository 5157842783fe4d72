//! The middleware: picks an endpoint for each request, and tries another one where that is safe.
//!
//! As with [`crate::tower::HttpService`], these requests are retried: any request that found no connection or that
//! its server did not deliver, and an idempotent one without a body whose connection broke. A request of which more than
//! [`RetryPolicy::body_max`] was streamed, a timeout, and a failure after the response headers are not retried.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::HOST;
use http::{Extensions, HeaderValue, Uri};
use reqwest::{Body, Request, Response, ResponseBuilderExt, Url};
use reqwest_middleware::{Error, Middleware, Next, Result};
use tokio::time::Instant;

use crate::balance::{Balancer, PickGuard, PickRequest};
use crate::call::{AttemptLog, HashKey, ResolvedRules, RetryPolicy};
use crate::directory::Directory;
use crate::endpoint::{Endpoint, Outcome};
use crate::error::{Cause, Reason};
use crate::load::{self, Undelivered};
use crate::net::{ReplayBody, Upload};
use crate::retry::RetryBudget;
use crate::route::{CallView, Chosen, SourceAddress};
use crate::tower::HeldBody;

/// Balances requests whose host is the name of a service. The endpoint's port replaces the one of the URL; the `Host`
/// header keeps the URL's value. `https://` requests pass unchanged, because a certificate is for the name: use
/// [`super::Resolver`] for them. With a [`crate::Client`], requests follow the registry's rules like those of
/// [`crate::Client::http`].
///
/// For hash policies the request's extensions contain a [`HashKey`]. Failures are a [`crate::tower::CallError`] within
/// [`Error::Middleware`]; errors of other middlewares stay as they are. A relative redirect stays with its endpoint;
/// one that names a service again needs the resolver as well.
///
/// ```
/// use callboard::catalog::Catalog;
/// use callboard::endpoint::Endpoint;
/// use callboard::reqwest::Balance;
/// use reqwest_middleware::ClientBuilder;
///
/// let catalog = Catalog::fixed([("users", [Endpoint::new("users-1", "127.0.0.1", 8080)])]);
/// let client = ClientBuilder::new(reqwest::Client::new()).with(Balance::new(&catalog)).build();
/// let call = client.get("http://users/7").send();
/// # drop(call);
/// ```
#[derive(Debug, Clone)]
pub struct Balance {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    directory: Directory,
    attempts_max: usize,
    budget: Arc<RetryBudget>,
}

impl Balance {
    /// Builds the middleware over a client, a fixed catalog or a directory, with three attempts at most and its own
    /// retry budget.
    #[must_use]
    pub fn new(directory: impl Into<Directory>) -> Self {
        Self::with(directory, 3, Arc::default())
    }

    /// Builds the middleware with a maximum number of attempts, at most 8, and a retry budget that may be shared. Above
    /// 1, an endpoint that could not be reached does not count as an attempt.
    #[must_use]
    pub fn with(directory: impl Into<Directory>, attempts_max: usize, budget: Arc<RetryBudget>) -> Self {
        Self { shared: Arc::new(Shared { directory: directory.into(), attempts_max, budget }) }
    }

    async fn call(&self, mut request: Request, extensions: &mut Extensions, next: Next<'_>) -> Result<Response> {
        let host = request.url().host_str().filter(|_| request.url().scheme() == "http");
        let service = host.and_then(Directory::service_of).map(str::to_owned);
        let Some(service) = service.as_deref() else { return next.run(request, extensions).await };
        let balancer = self.shared.directory.balancer(service).map_err(Error::middleware)?;
        if !request.headers().contains_key(HOST) {
            let host = authority(request.url()).map_err(Error::middleware)?;
            request.headers_mut().insert(HOST, host);
        }
        balancer.ready().await;
        let resolved = match self.shared.directory.rules(service) {
            Some(rules) => rules.known().await,
            None => None,
        };
        let hash = extensions.get::<HashKey>().map(|key| key.0);
        let routed = resolved.as_deref().map(|resolved| Routed::new(resolved, &mut request, extensions, hash));
        let routed = routed.transpose().map_err(Error::middleware)?;
        let (balancer, hash) =
            routed.as_ref().map_or((&balancer, hash), |routed| (routed.balancer, routed.chosen.hash));
        let retry = routed.as_ref().and_then(|routed| routed.chosen.action.retry.as_ref());
        let timeout = routed.as_ref().and_then(|routed| routed.timeout).map(|timeout| Instant::now() + timeout);
        let attempts_max = retry.map_or(self.shared.attempts_max, RetryPolicy::attempts);
        let ask = hash.map_or_else(PickRequest::any, PickRequest::hash);
        let mut log = AttemptLog::new(balancer, &self.shared.budget, &ask, attempts_max).for_requests();
        let body_max = retry.map_or_else(|| RetryPolicy::default().body_max, |retry| retry.body_max);
        let (mut left, mut last_response, mut refusal) = (Some(request), None, None);
        while let Some(mut request) = left.take() {
            let Some(picked) = log.next() else { break };
            if let Err(cause) = set_endpoint(request.url_mut(), picked.endpoint()) {
                // The endpoint has an address that cannot be dialed.
                log.record_failure(picked, Outcome::ConnectFailed, Reason::Connect, cause);
                left = Some(request);
                continue;
            }
            let any_method = retry.is_some_and(|retry| retry.any_method);
            let repeatable = request.body().is_none() && (any_method || request.method().is_idempotent());
            let mut copy = RequestCopy::of(&mut request, body_max);
            let sending = next.clone().run(request, extensions);
            let result = match timeout {
                Some(at) => tokio::time::timeout_at(at, sending).await,
                None => Ok(sending.await),
            };
            let error = match result {
                Ok(Ok(response)) => {
                    let (status, headers) = (response.status(), response.headers());
                    // After a redirect, the refusal concerns another request.
                    let is_direct = copy.head.as_ref().is_some_and(|sent| is_same_target(sent.url(), response.url()));
                    if let Some(undelivered) = Undelivered::of(status, headers).filter(|_| is_direct) {
                        log.record_undelivered(&picked, undelivered);
                        picked.finish(undelivered.outcome());
                        left = copy.take();
                        refusal = Some((response, copy));
                        continue;
                    }
                    let follows = retry.is_some_and(|retry| retry.follows_answer(status.as_u16(), headers));
                    let is_broken = retry.is_none_or(|retry| retry.on_broken) && load::is_broken(headers);
                    if !(repeatable && (follows || is_broken)) {
                        return Ok(attach_guard(response, picked, routed.as_ref()));
                    }
                    let cause = format!("status {}", response.status().as_u16());
                    log.record_failure(picked, Outcome::Failed, Reason::Status, cause.into());
                    (left, last_response, refusal) = (copy.take(), Some(response), None);
                    continue;
                }
                Ok(Err(Error::Reqwest(error))) if !(error.is_builder() || error.is_redirect()) => error,
                // Not the endpoint's fault, so no outcome is recorded.
                Ok(Err(other)) => {
                    picked.release();
                    return Err(other);
                }
                Err(_) => {
                    let cause = "no response before the timeout of the route";
                    log.record_failure(picked, Outcome::Failed, Reason::Deadline, cause.into());
                    refusal = None;
                    break;
                }
            };
            let (outcome, reason) = match () {
                () if error.is_connect() => (Outcome::ConnectFailed, Reason::Connect),
                () if error.is_timeout() => (Outcome::Failed, Reason::Timeout),
                () => (Outcome::Failed, Reason::Broken),
            };
            let again = reason == Reason::Connect || reason == Reason::Broken && repeatable;
            left = copy.take().filter(|_| again);
            // The request may have been delivered since.
            refusal.take_if(|_| reason != Reason::Connect);
            // The attempt names the endpoint, and a URL may contain secrets.
            log.record_failure(picked, outcome, reason, error.without_url().into());
        }
        match refusal.map(|(response, _)| response).or(last_response) {
            // No further attempt was better.
            Some(response) => Ok(Response::from(for_caller(response, routed.as_ref()))),
            None => Err(Error::middleware(crate::Error::from(log.take_error()))),
        }
    }
}

/// The parts needed to send a request again.
struct RequestCopy {
    /// The request, without its body if that is streamed.
    head: Option<Request>,
    /// The streamed body. The connection that sends it ends the request when this is dropped.
    upload: Option<Upload<Body>>,
}

impl RequestCopy {
    /// Copies a request, and buffers up to `body_max` bytes of a streamed body while it is sent.
    fn of(request: &mut Request, body_max: usize) -> Self {
        let Some(stream) = request.body_mut().take_if(|body| body.as_bytes().is_none()) else {
            return Self { head: request.try_clone(), upload: None };
        };
        let (head, mut body) = (request.try_clone(), ReplayBody::new(stream));
        let upload = body.share(body_max);
        *request.body_mut() = Some(Body::wrap(body));
        Self { head, upload }
    }

    /// Takes the request; none when its body was too long to be kept.
    fn take(&mut self) -> Option<Request> {
        let mut request = self.head.take()?;
        if let Some(upload) = &self.upload {
            *request.body_mut() = Some(Body::wrap(ReplayBody::reclaim(upload)?));
        }
        Some(request)
    }
}

impl Drop for RequestCopy {
    fn drop(&mut self) {
        if let Some(upload) = &self.upload {
            upload.settle();
        }
    }
}

/// A request after the registry's rules were applied to it.
struct Routed<'a> {
    chosen: Chosen<'a>,
    balancer: &'a Balancer,
    timeout: Option<Duration>,
}

impl<'a> Routed<'a> {
    /// Chooses the target, and changes headers and path of the request.
    fn new(
        resolved: &'a ResolvedRules,
        request: &mut Request,
        extensions: &Extensions,
        hash: Option<u64>,
    ) -> std::result::Result<Self, http::uri::InvalidUri> {
        let mut uri: Uri = request.url().as_str().parse()?;
        let source = extensions.get::<SourceAddress>().map(|source| source.0);
        let view = CallView { method: request.method(), uri: &uri, headers: request.headers(), source };
        let chosen = resolved.rules.choose(&view, hash, resolved.next_turn());
        chosen.change_request(request.headers_mut());
        if let Some(rewrite) = &chosen.action.rewrite {
            rewrite.apply(&mut uri);
            request.url_mut().set_path(uri.path());
            request.url_mut().set_query(uri.query());
        }
        let (rule, balancer) = resolved.healthy_target(&chosen);
        let timeout = chosen.action.timeout.or(rule.request_timeout);
        Ok(Self { chosen, balancer, timeout })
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

/// Returns `host[:port]` as in the URL.
fn authority(url: &Url) -> std::result::Result<HeaderValue, http::header::InvalidHeaderValue> {
    let host = url.host_str().unwrap_or_default();
    match url.port() {
        Some(port) => HeaderValue::try_from(format!("{host}:{port}")),
        None => HeaderValue::from_str(host),
    }
}

fn set_endpoint(url: &mut Url, endpoint: &Endpoint) -> std::result::Result<(), Cause> {
    url.set_host(Some(endpoint.host()))?;
    url.set_port(Some(endpoint.port())).map_err(|()| "the URL cannot have a port".into())
}

/// Returns whether two URLs name the same resource, regardless of credentials and fragment.
fn is_same_target(one: &Url, other: &Url) -> bool {
    (one.host(), one.port(), one.path(), one.query()) == (other.host(), other.port(), other.path(), other.query())
}

/// Removes the headers of one hop from a response, and changes it as the rules say.
fn for_caller(response: Response, routed: Option<&Routed<'_>>) -> http::Response<Body> {
    let url = response.url().clone();
    let mut response = http::Response::<Body>::from(response);
    // reqwest keeps the URL in an extension that only this builder can write.
    if let Ok(marked) = http::Response::builder().url(url).body(()) {
        response.extensions_mut().extend(marked.into_parts().0.extensions);
    }
    load::end_hop(&mut response);
    if let Some(routed) = routed {
        routed.chosen.change_response(response.headers_mut());
    }
    response
}

/// Records the outcome, and attaches the guard to the body.
fn attach_guard(response: Response, picked: PickGuard, routed: Option<&Routed<'_>>) -> Response {
    Response::from(HeldBody::classify(for_caller(response, routed), picked).map(Body::wrap))
}
