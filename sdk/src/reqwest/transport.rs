//! Sends one attempt of a call through the remaining middlewares and reqwest's client.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONNECTION;
use http::{Extensions, Version};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use http_body_util::combinators::MapErr;
use parking_lot::Mutex;
use reqwest::{Body, Request, Response, ResponseBuilderExt, Url};
use reqwest_middleware::{Error, Next};
use tokio::time::Instant;

use super::proxy::Proxies;
use crate::call::{BoxedRequest, Connection, Fault, SendFailure, Transport};
use crate::catalog::Member;
use crate::endpoint::EndpointKey;
use crate::error::Cause;
use crate::load;
use crate::net::{Bounds, ConnectError, Dialer, Protocol, Upload, open};

/// The connections that reqwest is likely to have in its pool: for each endpoint, since when they are idle.
#[derive(Clone)]
pub(super) struct IdleConnections {
    since: Arc<Mutex<HashMap<EndpointKey, Vec<Instant>>>>,
    timeout: Duration,
}

impl IdleConnections {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { since: Arc::default(), timeout }
    }

    pub(super) fn retain(&self, listed: &HashSet<EndpointKey>) {
        self.since.lock().retain(|key, _| listed.contains(key));
    }

    fn take(&self, key: EndpointKey) -> bool {
        self.since.lock().get_mut(&key).and_then(Vec::pop).is_some_and(|since| since.elapsed() < self.timeout)
    }
}

/// Sends the attempts of one request.
pub(super) struct Sender<'a> {
    /// The request without its headers and body.
    pub(super) template: Request,
    pub(super) next: Next<'a>,
    /// The caller's extensions, which get what later middlewares add.
    pub(super) extensions: Mutex<&'a mut Extensions>,
    pub(super) idle: &'a IdleConnections,
    /// None unless the request is known to go to its endpoint directly.
    pub(super) proxies: Option<&'a Proxies>,
}

/// Stands for the connection that reqwest uses for an attempt.
pub(super) struct Lease {
    url: Url,
    key: EndpointKey,
    /// None if the connection ends with the response.
    idle: Option<IdleConnections>,
}

type ResponseBody = MapErr<Body, fn(reqwest::Error) -> Cause>;

impl Transport<Body> for Sender<'_> {
    type Connection = Lease;

    fn protocol(&self) -> Protocol {
        Protocol::Http1
    }

    async fn connect(
        &self,
        _: Option<&Arc<str>>,
        member: &Member,
        bounds: Bounds,
        _fresh: bool,
    ) -> Result<Lease, ConnectError> {
        let (key, endpoint) = (member.stats().key(), member.endpoint());
        let url = Url::parse(&format!("http://{}", endpoint.authority())).map_err(|error| ConnectError::Tcp {
            authority: endpoint.authority().to_owned(),
            source: io::Error::new(io::ErrorKind::InvalidInput, error),
        })?;
        // Other failures are left to reqwest, which reports them at once and may have another resolver.
        if let Some(timeout) = bounds.connect_timeout.filter(|_| !self.idle.take(key) && self.proxies.is_some())
            && let Err(silent @ ConnectError::Timeout { .. }) =
                open(&Dialer::Tcp, endpoint.authority(), endpoint.socket(), timeout).await
        {
            return Err(silent);
        }
        Ok(Lease { url, key, idle: None })
    }

    async fn send(
        &self,
        lease: &mut Lease,
        request: BoxedRequest<Body>,
        upload: Option<&Upload<Body>>,
    ) -> Result<http::Response<ResponseBody>, SendFailure<Body>> {
        let (head, body) = request.into_parts();
        lease.url.set_path(head.uri.path());
        lease.url.set_query(head.uri.query());
        let mut request = self.template.try_clone().expect("a request without a body can be cloned");
        (*request.url_mut(), *request.headers_mut()) = (lease.url.clone(), head.headers);
        *request.body_mut() =
            (!body.is_end_stream()).then(|| body.bytes().map_or_else(|| Body::wrap(body), Body::from));
        let response = self.execute(request).await.map_err(|error| failure(error, upload))?;
        let closes =
            response.headers().get(CONNECTION).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
        lease.idle = (!closes && response.version() >= Version::HTTP_11).then(|| self.idle.clone());
        let url = response.url().clone();
        let mut response = http::Response::<Body>::from(response);
        // After a redirect, a refusal or a load report concerns another request.
        if url != lease.url {
            load::end_hop(&mut response);
        }
        // reqwest keeps the URL in an extension that only this builder can write.
        if let Ok(marked) = http::Response::builder().url(url).body(()) {
            response.extensions_mut().extend(marked.into_parts().0.extensions);
        }
        Ok(response.map(|body| body.map_err(Cause::from as _)))
    }
}

impl Sender<'_> {
    async fn execute(&self, request: Request) -> Result<Response, Error> {
        if let Some(direct) = self.proxies.map(|proxies| proxies.bypass(request.url())).transpose()?.flatten() {
            return Ok(direct.execute(request).await?);
        }
        // A copy, because the attempts of a hedged call run at the same time.
        let mut extensions = self.extensions.lock().clone();
        let result = self.next.clone().run(request, &mut extensions).await;
        **self.extensions.lock() = extensions;
        result
    }
}

fn failure(error: Error, upload: Option<&Upload<Body>>) -> SendFailure<Body> {
    let error = match error {
        Error::Reqwest(error) if !(error.is_builder() || error.is_redirect()) => error,
        other => return SendFailure { fault: Fault::Caller, cause: other.into(), request: None },
    };
    let fault = match () {
        () if upload.is_some_and(Upload::has_failed) => Fault::Caller,
        () if error.is_connect() => Fault::Unreachable,
        () if error.is_timeout() => Fault::Timeout,
        () => Fault::Connection,
    };
    // The attempt names the endpoint, and a URL may contain secrets.
    SendFailure { fault, cause: error.without_url().into(), request: None }
}

impl Connection for Lease {
    type Body = ResponseBody;

    /// reqwest replaces closed connections by itself.
    fn is_reused(&self) -> bool {
        false
    }

    fn give_back(self) {
        if let Some(idle) = self.idle {
            idle.since.lock().entry(self.key).or_default().push(Instant::now());
        }
    }

    fn body_error(error: io::Error) -> Cause {
        error.into()
    }
}
