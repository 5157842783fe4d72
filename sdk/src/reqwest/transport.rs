//! Sends one attempt of a call through the remaining middlewares and reqwest's client.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, HOST};
use http::{Extensions, HeaderValue, Method};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use http_body_util::combinators::MapErr;
use parking_lot::Mutex;
use reqwest::{Body, Request, Response, ResponseBuilderExt, Url};
use reqwest_middleware::{Error, Next};

use super::endpoint_urls::EndpointUrls;
use super::progress::{Stage, observe};
use super::proxy::Proxies;
use super::redirect::{self, REDIRECTS_MAX};
use crate::call::{BoxedRequest, Connection, Fault, SendFailure, Transport, with_time_to_resolve};
use crate::error::Cause;
use crate::load;
use crate::net::{Bounds, ConnectError, Protocol, Upload};
use crate::snapshot::Member;

/// Sends the attempts of one request.
pub(super) struct Sender<'a> {
    /// The request without its headers and body.
    pub(super) template: Request,
    pub(super) next: Next<'a>,
    pub(super) urls: &'a EndpointUrls,
    /// The caller's extensions, which get what later middlewares add.
    pub(super) extensions: Mutex<&'a mut Extensions>,
    /// None unless the request is known to go to its endpoint directly.
    pub(super) proxies: Option<&'a Proxies>,
    /// Whether `Host` is left to reqwest, which derives it from the URL of each request.
    pub(super) host_from_url: bool,
    /// Whether the application has set `Host`, which reqwest then sends to every host.
    pub(super) has_own_host: bool,
}

/// Stands for the connection that reqwest uses for an attempt.
pub(super) struct Lease {
    url: Url,
    connect_timeout: Option<Duration>,
    /// Whether the last call to the endpoint's host name has failed. reqwest resolves a name only for
    /// a new connection, and the name may have moved.
    is_last_request: bool,
}

type ResponseBody = MapErr<Body, fn(reqwest::Error) -> Cause>;

impl Transport<Body> for Sender<'_> {
    type Connection = Lease;

    fn protocol(&self) -> Protocol {
        Protocol::Http1
    }

    /// Opens nothing: reqwest connects when it sends the request.
    async fn connect(
        &self,
        _: Option<&Arc<str>>,
        member: &Member,
        _address: &Member,
        bounds: Bounds,
        _fresh: bool,
    ) -> Result<Lease, ConnectError> {
        let authority = member.endpoint().authority();
        let url = self
            .urls
            .of(authority)
            .map_err(|source| ConnectError::Tcp {
                authority: authority.to_owned(),
                source,
            })?;
        let timeout = bounds.connect_timeout.filter(|_| self.proxies.is_some());
        Ok(Lease {
            url,
            connect_timeout: timeout
                .map(|timeout| with_time_to_resolve(timeout, member.endpoint())),
            is_last_request: member.endpoint().has_host_name()
                && member.stats().failures_in_row() > 0,
        })
    }

    /// Sends one attempt of a balanced call through reqwest. `lease` is not a real connection: it
    /// holds the URL of the chosen endpoint. `upload` observes a streamed request body, so that a
    /// failure of that body is not blamed on the endpoint.
    async fn send(
        &self,
        lease: &mut Lease,
        request: BoxedRequest<Body>,
        upload: Option<&Upload<Body>>,
    ) -> Result<http::Response<ResponseBody>, SendFailure<Body>> {
        let (head, body) = request.into_parts();
        lease.url.set_path(head.uri.path());
        lease.url.set_query(head.uri.query());

        // The template has the method and the options that the caller has set in reqwest.
        let mut request = self
            .template
            .try_clone()
            .expect("a request without a body can be cloned");
        *request.url_mut() = lease.url.clone();
        *request.headers_mut() = head.headers;
        // Without the header, reqwest sends the endpoint's address instead of the service name.
        if self.host_from_url {
            request.headers_mut().remove(HOST);
        }
        if lease.is_last_request {
            // A request for an upgrade has this header already.
            let close = HeaderValue::from_static("close");
            request.headers_mut().entry(CONNECTION).or_insert(close);
        }

        // Pass a body that is in memory as bytes, because reqwest cannot clone a request with a
        // stream, and `exchange` may need a clone.
        *request.body_mut() = if body.is_end_stream() {
            None
        } else if let Some(bytes) = body.bytes() {
            Some(Body::from(bytes))
        } else {
            Some(Body::wrap(body))
        };

        let copy = request.try_clone();
        let keeps_host = !self.host_from_url && !self.has_own_host;
        let host = request.headers().get(HOST).filter(|_| keeps_host).cloned();

        let mut response = self.exchange(lease, request, copy.as_ref(), upload).await?;
        if host.is_some_and(|host| redirect::has_misled(&host, &lease.url, response.url())) {
            // Only a request that changes nothing may be sent twice.
            let copy = copy.filter(|copy| copy.method().is_safe());
            // Boxed, to keep the future of other calls small.
            response = Box::pin(self.repeat_without_host(copy, response)).await?;
        }
        let final_url = response.url().clone();
        let mut response = http::Response::<Body>::from(response);

        // If a redirect was followed, this is the response to a different request, perhaps from
        // another server. `take_hop_headers` removes its load report and its mark for an
        // undelivered request, so that neither is attributed to this attempt.
        if final_url != lease.url {
            load::take_hop_headers(&mut response);
        }

        set_url(response.extensions_mut(), final_url);
        Ok(response.map(|body| body.map_err(Cause::from as _)))
    }
}

impl Sender<'_> {
    /// Sends a request through reqwest and, if it fails, finds out whether it may have reached the
    /// endpoint. That decides whether a retry is safe. reqwest's errors do not tell, so the body is
    /// wrapped in an observer that reports how far the request has come: its `Stage`.
    ///
    /// The wrapped body is a stream, which cannot be cloned. That breaks two things, which are
    /// repaired by sending `copy`, which has the original body, unless that is a stream too:
    /// - reqwest does not follow a redirect that needs the body again, such as 307. The copy
    ///   follows it, if it stays on the same endpoint.
    /// - A later middleware may reject a request that it cannot clone. The copy is sent if a
    ///   middleware fails before reqwest has seen the body.
    async fn exchange(
        &self,
        lease: &Lease,
        mut request: Request,
        copy: Option<&Request>,
        upload: Option<&Upload<Body>>,
    ) -> Result<Response, SendFailure<Body>> {
        let (body, progress) = observe(request.body_mut().take().unwrap_or_default());
        *request.body_mut() = Some(Body::wrap(body));

        let mut result = tokio::select! {
            biased;
            result = self.execute(request) => result,
            Some(timeout) = progress.connect_timed_out(lease.connect_timeout) => {
                let stage = progress.final_stage().await;
                return Err(connect_timeout_failure(lease, timeout, stage));
            }
        };

        let mut stage = match &result {
            Ok(_) => Stage::Redirected,
            Err(Error::Middleware(_)) => progress.stage(),
            Err(Error::Reqwest(_)) => progress.final_stage().await,
        };
        // A request that was sent needs no further connection, unless it was redirected.
        let connects_again = result.as_ref().is_err_and(Error::is_connect);
        if stage == Stage::Sending && connects_again {
            stage = Stage::Redirected;
        }

        // The copy has no observer, so its failure is never taken for `Unreachable`. The futures
        // are boxed, to keep that of other calls small.
        let was_rejected =
            stage == Stage::Middleware && matches!(result, Err(Error::Middleware(_)));
        let may_lead_on = stage == Stage::Redirected
            && result
                .as_ref()
                .ok()
                .is_none_or(|it| it.status().is_redirection());
        if was_rejected && let Some(copy) = copy.and_then(Request::try_clone) {
            result = Box::pin(self.execute(copy)).await;
        } else if may_lead_on && let Some(copy) = copy.and_then(Request::try_clone) {
            result = Box::pin(self.follow_redirects(copy, result)).await;
        }
        result.map_err(|error| classify_failure(error, stage, self.template.method(), upload))
    }

    /// Replaces the response of another host, to which reqwest has followed a redirect with the
    /// service's `Host`. Without that header, reqwest derives it from each URL. `request` is none if
    /// it must not be sent again.
    async fn repeat_without_host(
        &self,
        request: Option<Request>,
        misled: Response,
    ) -> Result<Response, SendFailure<Body>> {
        if let Some(mut request) = request {
            request.headers_mut().remove(HOST);
            let endpoint = request.url().origin();
            let response = self.execute(request).await.map_err(|error| SendFailure {
                fault: Fault::Caller,
                cause: error.into(),
                request: None,
            })?;

            // An endpoint with virtual hosts may redirect only under the name of its service.
            if response.url().origin() != endpoint {
                return Ok(response);
            }
        }

        redirect::warn_of_stale_host_header(misled.url());
        Ok(misled)
    }

    /// Follows the redirects that reqwest has left or failed at, as long as they stay within the
    /// endpoint. `result` is that of `request`, which was sent.
    async fn follow_redirects(
        &self,
        mut request: Request,
        mut result: Result<Response, Error>,
    ) -> Result<Response, Error> {
        for _ in 0..REDIRECTS_MAX {
            let Some(location) = self.location(&request, &result).await else {
                break;
            };
            *request.url_mut() = location;

            // Without a body, reqwest follows further redirects by the client's policy.
            let next = match request.body() {
                Some(_) => redirect::with_streamed_body(&request),
                None => request.try_clone(),
            };
            let Some(next) = next else { break };
            result = self.execute(next).await;
        }

        if result.as_ref().is_err_and(Error::is_connect) {
            redirect::warn_of_unreachable_location(self.template.url());
        }
        result
    }

    /// Returns the URL at the same endpoint to which the result of a request leads, if reqwest did
    /// not get there.
    async fn location(&self, request: &Request, result: &Result<Response, Error>) -> Option<Url> {
        let called = self.template.url();
        match result {
            Ok(response) if request.body().is_some() => {
                redirect::within_endpoint(called, request, response)
            }
            // The client's policy has allowed a redirect, but the error does not tell its location.
            // A safe request may be sent again to read it. If that fails, the first error stands.
            Err(error) if error.is_connect() && request.method().is_safe() => {
                let again = redirect::with_streamed_body(request)?;
                let response = self.execute(again).await.ok()?;
                redirect::within_endpoint(called, request, &response)
            }
            _ => None,
        }
    }

    /// Sends a request through the remaining middlewares, or with the direct client if the
    /// application's client would use a proxy for the endpoint.
    async fn execute(&self, request: Request) -> Result<Response, Error> {
        if let Some(proxies) = self.proxies
            && let Some(direct) = proxies.bypass(request.url()).map_err(Error::middleware)?
        {
            return Ok(direct.execute(request).await?);
        }

        // A copy, because the attempts of a hedged call run at the same time.
        let mut extensions = self.extensions.lock().clone();
        let result = self.next.clone().run(request, &mut extensions).await;
        **self.extensions.lock() = extensions;
        result
    }
}

/// Sets the private extension of reqwest that the caller's `Response::url` reads. Only a builder
/// can create it, so the extensions pass through one.
fn set_url(extensions: &mut Extensions, url: Url) {
    let mut builder = http::Response::builder();
    swap_extensions(&mut builder, extensions);
    swap_extensions(&mut builder.url(url), extensions);
}

fn swap_extensions(builder: &mut http::response::Builder, extensions: &mut Extensions) {
    // A builder lacks them only after an invalid status or header.
    if let Some(of_builder) = builder.extensions_mut() {
        std::mem::swap(of_builder, extensions);
    }
}

/// Builds the failure of an attempt that was cancelled because it got no connection in time.
fn connect_timeout_failure(lease: &Lease, after: Duration, stage: Stage) -> SendFailure<Body> {
    // The connection may have opened just as the request was cancelled.
    let fault = if stage == Stage::Sending {
        Fault::Timeout
    } else {
        Fault::Unreachable
    };

    let authority = lease.url.authority().to_owned();
    SendFailure {
        fault,
        cause: ConnectError::Timeout { authority, after }.into(),
        request: None,
    }
}

/// Classifies the error of an attempt for the retry loop, which decides by the `Fault` whether to
/// retry and whether to count the failure against the endpoint. `stage` is how far the request has
/// come. The first case that applies decides:
///
/// 1. `Caller`, which is not the endpoint's fault: a middleware or a redirect has failed, the
///    request is invalid, or the caller's own request body (`upload`) has failed.
/// 2. `Unreachable`: reqwest was still waiting for a connection, so nothing was sent.
/// 3. `Refused`: the endpoint has said that it did not process an idempotent request. For other
///    methods a refusal proves nothing: it may be that of a redirect, after the request itself was
///    processed.
/// 4. `Timeout` or `Connection`: the endpoint may have received the request.
fn classify_failure(
    error: Error,
    stage: Stage,
    method: &Method,
    upload: Option<&Upload<Body>>,
) -> SendFailure<Body> {
    // A connect error after the request was sent cannot concern the endpoint: reqwest was
    // connecting to the target of a redirect.
    let is_redirect_error =
        error.is_redirect() || (stage == Stage::Redirected && error.is_connect());
    let may_concern_endpoint = !is_redirect_error && !error.is_builder();
    let error = match error {
        Error::Reqwest(error) if may_concern_endpoint => error,
        other => {
            return SendFailure {
                fault: Fault::Caller,
                cause: other.into(),
                request: None,
            };
        }
    };

    let fault = if upload.is_some_and(Upload::has_failed) {
        Fault::Caller
    } else if stage == Stage::Connecting {
        Fault::Unreachable
    } else if stage == Stage::Sending && method.is_idempotent() && Fault::is_refusal(&error) {
        Fault::Refused
    } else if error.is_timeout() {
        Fault::Timeout
    } else {
        Fault::Connection
    };

    // Remove the URL from the error, because it may contain secrets. The record of the attempt
    // names the endpoint anyway.
    SendFailure {
        fault,
        cause: error.without_url().into(),
        request: None,
    }
}

impl Connection for Lease {
    type Body = ResponseBody;

    /// reqwest replaces closed connections by itself.
    fn is_reused(&self) -> bool {
        false
    }

    fn give_back(self) {}

    fn body_error(error: io::Error) -> Cause {
        error.into()
    }
}
