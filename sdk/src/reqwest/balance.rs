//! The middleware: picks an endpoint for each request, and tries another one where that is safe.
//!
//! As with [`crate::tower::HttpService`], these requests are retried: any request that found no connection, and an
//! idempotent one without a body whose connection broke. A request with a streamed body, a timeout, and a failure after
//! the response headers are not retried.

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
        let (mut left, mut last_response) = (Some(request), None);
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
            let copy = request.try_clone();
            let sending = next.clone().run(request, extensions);
            let result = match timeout {
                Some(at) => tokio::time::timeout_at(at, sending).await,
                None => Ok(sending.await),
            };
            let error = match result {
                Ok(Ok(response)) => {
                    let again = retry.is_some_and(|retry| {
                        repeatable && retry.follows_answer(response.status().as_u16(), response.headers())
                    });
                    if !again {
                        return Ok(attach_guard(response, picked, routed.as_ref()));
                    }
                    let cause = format!("status {}", response.status().as_u16());
                    log.record_failure(picked, Outcome::Failed, Reason::Status, cause.into());
                    (left, last_response) = (copy, Some(response));
                    continue;
                }
                Ok(Err(Error::Reqwest(error))) if !(error.is_builder() || error.is_redirect()) => error,
                // Not the endpoint's fault, so no outcome is recorded.
                Ok(Err(other)) => return Err(other),
                Err(_) => {
                    let cause = "no response before the timeout of the route";
                    log.record_failure(picked, Outcome::Failed, Reason::Deadline, cause.into());
                    break;
                }
            };
            let (outcome, reason) = match () {
                () if error.is_connect() => (Outcome::ConnectFailed, Reason::Connect),
                () if error.is_timeout() => (Outcome::Failed, Reason::Timeout),
                () => (Outcome::Failed, Reason::Broken),
            };
            let again = reason == Reason::Connect || reason == Reason::Broken && repeatable;
            left = copy.filter(|_| again);
            // The attempt names the endpoint, and a URL may contain secrets.
            log.record_failure(picked, outcome, reason, error.without_url().into());
        }
        match last_response {
            // No further attempt was better.
            Some(response) => Ok(response),
            None => Err(Error::middleware(crate::Error::from(log.take_error()))),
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

/// Records the outcome, and attaches the guard to the body.
fn attach_guard(response: Response, picked: PickGuard, routed: Option<&Routed<'_>>) -> Response {
    let url = response.url().clone();
    let (mut head, body) = http::Response::<Body>::from(response).into_parts();
    // reqwest keeps the URL in an extension that only this builder can write.
    if let Ok(marked) = http::Response::builder().url(url).body(()) {
        head.extensions.extend(marked.into_parts().0.extensions);
    }
    if let Some(routed) = routed {
        routed.chosen.change_response(&mut head.headers);
    }
    Response::from(HeldBody::classify(http::Response::from_parts(head, body), picked).map(Body::wrap))
}
