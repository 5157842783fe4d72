//! Sends one attempt of a call through the remaining middlewares and reqwest's client.

use std::io;
use std::sync::{Arc, Once};
use std::time::Duration;

use http::header::{HOST, LOCATION};
use http::{Extensions, Method};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use http_body_util::combinators::MapErr;
use parking_lot::Mutex;
use reqwest::{Body, Request, Response, ResponseBuilderExt, Url};
use reqwest_middleware::{Error, Next};

use super::progress::{Progress, Stage, observe};
use super::proxy::Proxies;
use crate::call::{BoxedRequest, Connection, Fault, SendFailure, Transport};
use crate::error::Cause;
use crate::load;
use crate::net::{Bounds, ConnectError, Protocol, Upload};
use crate::snapshot::Member;

/// Sends the attempts of one request.
pub(super) struct Sender<'a> {
    /// The request without its headers and body.
    pub(super) template: Request,
    pub(super) next: Next<'a>,
    /// The caller's extensions, which get what later middlewares add.
    pub(super) extensions: Mutex<&'a mut Extensions>,
    /// None unless the request is known to go to its endpoint directly.
    pub(super) proxies: Option<&'a Proxies>,
    /// Whether reqwest derives `Host` from each URL.
    pub(super) omits_host: bool,
}

/// Stands for the connection that reqwest uses for an attempt.
pub(super) struct Lease {
    url: Url,
    connect_timeout: Option<Duration>,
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
        bounds: Bounds,
        _fresh: bool,
    ) -> Result<Lease, ConnectError> {
        let authority = member.endpoint().authority();
        let url =
            Url::parse(&format!("http://{authority}")).map_err(|error| ConnectError::Tcp {
                authority: authority.to_owned(),
                source: io::Error::new(io::ErrorKind::InvalidInput, error),
            })?;
        Ok(Lease {
            url,
            connect_timeout: bounds.connect_timeout.filter(|_| self.proxies.is_some()),
        })
    }

    /// Sends one attempt to the endpoint of `lease`.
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
        if self.omits_host {
            request.headers_mut().remove(HOST);
        }

        // A body in memory is passed as bytes, because only then the request can be copied.
        *request.body_mut() = if body.is_end_stream() {
            None
        } else if let Some(bytes) = body.bytes() {
            Some(Body::from(bytes))
        } else {
            Some(Body::wrap(body))
        };

        let response = self.exchange(lease, request, upload).await?;
        let url = response.url().clone();
        let mut response = http::Response::<Body>::from(response);

        // After a redirect, a refusal or a load report concerns another request.
        if url != lease.url {
            load::end_hop(&mut response);
            if !self.omits_host && url.origin() != lease.url.origin() {
                warn_of_host(&url);
            }
        }

        // reqwest keeps the URL in an extension that only this builder can write.
        if let Ok(marked) = http::Response::builder().url(url).body(()) {
            response
                .extensions_mut()
                .extend(marked.into_parts().0.extensions);
        }
        Ok(response.map(|body| body.map_err(Cause::from as _)))
    }
}

impl Sender<'_> {
    /// Sends a request, and observes its body to learn whether a failed request has been sent.
    ///
    /// Neither reqwest nor a middleware can copy an observed body. Where one of them needs a copy,
    /// the request is sent again with its plain body.
    async fn exchange(
        &self,
        lease: &Lease,
        mut request: Request,
        upload: Option<&Upload<Body>>,
    ) -> Result<Response, SendFailure<Body>> {
        let copy = request.try_clone();
        let (body, mut progress) = observe(request.body_mut().take().unwrap_or_default());
        *request.body_mut() = Some(Body::wrap(body));

        let result = tokio::select! {
            result = self.execute(request) => Ok(result),
            Some(timeout) = stalled(&mut progress, lease.connect_timeout) => Err(timeout),
        };

        match result {
            // reqwest returns a redirect for which it would have to send the body again.
            Ok(Ok(response)) => match copy.and_then(|copy| redirected(copy, &response)) {
                Some(next) => self
                    .execute(next)
                    .await
                    .map_err(|error| failure(error, Stage::Sending, upload)),
                None => Ok(response),
            },

            // A middleware that failed before reqwest saw the body may have refused a stream.
            Ok(Err(error @ Error::Middleware(_))) => {
                match copy.filter(|_| progress.stage() == Stage::Middleware) {
                    Some(copy) => self
                        .execute(copy)
                        .await
                        .map_err(|error| failure(error, Stage::Middleware, upload)),
                    None => Err(failure(error, progress.stage(), upload)),
                }
            }

            // The stage is final only when the body is being sent or has been dropped.
            Ok(Err(error)) => Err(failure(error, progress.until(Stage::Sending).await, upload)),
            Err(timeout) => {
                let stage = progress.until(Stage::Sending).await;
                Err(connect_timeout_failure(lease, timeout, stage))
            }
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

/// Returns the timeout if reqwest waits longer than that for a connection.
async fn stalled(progress: &mut Progress, timeout: Option<Duration>) -> Option<Duration> {
    let timeout = timeout?;
    progress.until(Stage::Connecting).await;
    tokio::time::timeout(timeout, progress.until(Stage::Sending))
        .await
        .is_err()
        .then_some(timeout)
}

/// Returns the request for a redirect that needs the body again and stays within the endpoint.
/// A redirect to another host is not followed, because it would get the client's default headers.
fn redirected(mut request: Request, response: &Response) -> Option<Request> {
    let keeps_body = match response.status().as_u16() {
        301 | 302 => request.method() != Method::POST,
        status => matches!(status, 307 | 308),
    };
    let was_redirected = response.url() != request.url();
    if !keeps_body || request.body().is_none() || was_redirected {
        return None;
    }

    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let location = request.url().join(location).ok()?;

    // The server may name itself by the `Host` that it received, which is the service.
    let names_service = location.scheme() == "http"
        && request
            .headers()
            .get(HOST)
            .is_some_and(|host| host == location.authority());
    if !names_service && location.origin() != request.url().origin() {
        return None;
    }

    request.url_mut().set_path(location.path());
    request.url_mut().set_query(location.query());
    Some(request)
}

fn warn_of_host(url: &Url) {
    static WARNED: Once = Once::new();
    let host = url.host_str();
    WARNED.call_once(|| {
        tracing::warn!(
            host,
            "a redirect to another host kept the service's Host header; use \
             Balance::address_as_host"
        );
    });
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

/// Decides whose fault an error is. `stage` is how far the request has come.
fn failure(error: Error, stage: Stage, upload: Option<&Upload<Body>>) -> SendFailure<Body> {
    // A connection that fails after the request was sent is the one to a redirect's target.
    let is_of_redirect = error.is_redirect() || (stage == Stage::Sending && error.is_connect());
    // Redirects, invalid requests and middlewares do not count against the endpoint.
    let error = match error {
        Error::Reqwest(error) if !(error.is_builder() || is_of_redirect) => error,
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
    } else if error.is_timeout() {
        Fault::Timeout
    } else {
        Fault::Connection
    };

    // The attempt names the endpoint, and a URL may contain secrets.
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
