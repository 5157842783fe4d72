//! The redirects that reqwest cannot follow by itself, and that stay within the endpoint.
//!
//! reqwest follows redirects below all middlewares. It returns one that needs a streamed body again,
//! and it fails at one that names the service, for which it asks the DNS. `transport` then sends the
//! next request.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{LazyLock, Once};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{HOST, LOCATION};
use http::{HeaderValue, Method};
use http_body::Frame;
use reqwest::{Body, Request, Response, Url};

use crate::directory::Directory;

/// How many redirects of one request are followed here: the default of reqwest.
pub(super) const REDIRECTS_MAX: usize = 10;

/// Returns the service that a URL names. Only `http://` URLs are balanced.
pub(super) fn service_of(url: &Url) -> Option<&str> {
    if url.scheme() != "http" {
        return None;
    }
    Directory::service_of(url.host_str()?)
}

/// Returns the URL at the endpoint to which a response sends the same request; none if it is no such
/// redirect. `called` is the URL of the application.
///
/// A redirect to another host is not followed, because it would get the client's default headers.
pub(super) fn within_endpoint(called: &Url, request: &Request, response: &Response) -> Option<Url> {
    let method = request.method();
    let keeps_request = match response.status().as_u16() {
        301 | 302 => method != Method::POST,
        status => matches!(status, 307 | 308),
    };
    let was_redirected = response.url() != request.url();
    if !keeps_request || was_redirected {
        return None;
    }

    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let location = request.url().join(location).ok()?;

    // A server names itself by its address, by the `Host` that it received, or by its service.
    let host = request.headers().get(HOST);
    let names_endpoint = location.origin() == request.url().origin();
    let names_host =
        location.scheme() == "http" && host.is_some_and(|host| host == location.authority());
    let names_service = service_of(&location) == service_of(called);
    if !(names_endpoint || names_host || names_service) {
        return None;
    }

    let mut url = request.url().clone();
    url.set_path(location.path());
    url.set_query(location.query());
    Some(url)
}

/// Returns whether a request to `endpoint` was redirected to a URL that its `Host` does not name.
pub(super) fn has_misled(host: &HeaderValue, endpoint: &Url, reached: &Url) -> bool {
    // A response that a later middleware has made has this placeholder.
    static NO_URL: LazyLock<Url> =
        LazyLock::new(|| Response::from(http::Response::new("")).url().clone());

    // The first test is the cheapest, and decides if there was no redirect.
    reached != endpoint
        && reached.origin() != endpoint.origin()
        && host != reached.authority()
        && *reached != *NO_URL
}

/// Returns a copy of a request whose body is a stream, so that reqwest returns a redirect that needs
/// the body again. Without a body, nothing changes in what is sent.
pub(super) fn with_streamed_body(request: &Request) -> Option<Request> {
    let mut copy = request.try_clone()?;
    *copy.body_mut() = Some(match copy.body_mut().take() {
        Some(body) => Body::wrap(body),
        None => Body::wrap(EndedStream),
    });
    Some(copy)
}

/// An empty body that does not state its size. reqwest would replace one of size zero.
struct EndedStream;

impl http_body::Body for EndedStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        true
    }
}

pub(super) fn warn_of_stale_host_header(url: &Url) {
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

pub(super) fn warn_of_unreachable_location(called: &Url) {
    static WARNED: Once = Once::new();
    let service = called.host_str();
    WARNED.call_once(|| {
        tracing::warn!(
            service,
            "reqwest could not reach the location of a redirect; if that names the service, send \
             a relative Location or use Balance::address_as_host"
        );
    });
}
