//! Brings a request into the form that HTTP/1.1 or HTTP/2 requires: target, version and host. Makes
//! it repeatable.
//!
//! Used once per call by `preparation` and `retry_loop`, and for each endpoint by `attempt`.

use std::pin::pin;

use http::header::HOST;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Method, Request, Uri, Version};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::deadline::Deadline;
use super::time_limits::TimeLimits;
use crate::error::{Cause, Reason};
use crate::net::{Protocol, ReplayBody, RequestBody, UploadStalled, has_header};

/// A request between its attempts. In a box, because the future of a call would otherwise contain
/// it several times, and every call copies its future.
pub(crate) type BoxedRequest<B> = Box<Request<ReplayBody<B>>>;

/// Converts target and version for the protocol. Returns whether the endpoint's authority must be
/// set as the host, because the application set none.
pub(super) fn normalize_request<B>(
    request: &mut Request<B>,
    protocol: Protocol,
) -> Result<bool, Cause> {
    // A path without its leading slash, such as `users`, parses as an authority.
    let uri = request.uri();
    if uri.authority().is_some() && uri.scheme().is_none() && request.method() != Method::CONNECT {
        return Err("the path of the request does not begin with a slash".into());
    }

    match protocol {
        Protocol::Http1 => normalize_for_http1(request),
        Protocol::Http2 => normalize_for_http2(request),
    }
}

/// HTTP/1.1 has only the path in the target, and the host in a header. Returns whether the request
/// lacks a host.
fn normalize_for_http1<B>(request: &mut Request<B>) -> Result<bool, Cause> {
    *request.version_mut() = Version::HTTP_11;

    if let Some(authority) = request.uri().authority() {
        if !has_header(request.headers(), &HOST) {
            let host = HeaderValue::from_str(host_of(authority))?;
            request.headers_mut().insert(HOST, host);
        }

        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from(path.unwrap_or_else(root_path));
    }

    Ok(!has_header(request.headers(), &HOST))
}

/// HTTP/2 has scheme, host and path in the target, and no `Host` header. Returns whether the
/// request lacks a host.
fn normalize_for_http2<B>(request: &mut Request<B>) -> Result<bool, Cause> {
    *request.version_mut() = Version::HTTP_2;

    let host_header = request.headers_mut().remove(HOST);
    let authority = match (request.uri().authority(), host_header) {
        (Some(authority), _) if authority.as_str().contains('@') => {
            Some(host_of(authority).parse()?)
        }
        (Some(authority), _) => Some(authority.clone()),
        (None, Some(host)) => Some(Authority::try_from(host.as_bytes())?),
        (None, None) => None,
    };
    let lacks_host = authority.is_none();

    // A URI with a scheme needs an authority. Each attempt replaces the placeholder by its
    // endpoint.
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = Some(authority.unwrap_or_else(|| Authority::from_static("localhost")));
    parts.path_and_query.get_or_insert_with(root_path);
    *request.uri_mut() = Uri::from_parts(parts)?;

    Ok(lacks_host)
}

fn root_path() -> PathAndQuery {
    PathAndQuery::from_static("/")
}

/// Returns host and port without the user's name and password (RFC 9110, section 4.2.4).
fn host_of(authority: &Authority) -> &str {
    authority.as_str().rsplit('@').next().unwrap_or_default()
}

/// Sets the endpoint as the host of a request.
pub(super) fn set_host<B>(
    request: &mut Request<B>,
    scheme: Scheme,
    authority: &str,
    protocol: Protocol,
) {
    match protocol {
        Protocol::Http1 => {
            if let Ok(value) = HeaderValue::from_str(authority) {
                request.headers_mut().insert(HOST, value);
            }
        }
        Protocol::Http2 => {
            let mut parts = std::mem::take(request.uri_mut()).into_parts();
            parts.scheme = Some(scheme);
            // An endpoint whose authority does not parse cannot have been dialed.
            parts.authority = authority.parse().ok().or(parts.authority);
            *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
        }
    }
}

/// Copies a request, if its body is buffered.
pub(super) fn clone_request<B>(request: &Request<ReplayBody<B>>) -> Option<BoxedRequest<B>> {
    let mut copy = Box::new(Request::new(request.body().try_clone()?));
    copy_head(request, &mut copy);
    Some(copy)
}

/// Copies the head of a request whose body is not buffered.
pub(super) fn clone_head<B>(request: &Request<B>) -> Request<()> {
    let mut copy = Request::new(());
    copy_head(request, &mut copy);
    copy
}

fn copy_head<A, B>(from: &Request<A>, to: &mut Request<B>) {
    *to.method_mut() = from.method().clone();
    *to.uri_mut() = from.uri().clone();
    *to.version_mut() = from.version();
    *to.headers_mut() = from.headers().clone();
    *to.extensions_mut() = from.extensions().clone();
}

/// Buffers a request body of up to `bytes_max` bytes, so that a retry can send it again. A body
/// that cannot be buffered stays streamed.
///
/// Fails if the body fails, if the call's deadline passes, or if the pause between two frames
/// exceeds the response timeout.
pub(super) async fn buffer_body<B: RequestBody>(
    request: BoxedRequest<B>,
    bytes_max: usize,
    limits: &TimeLimits,
) -> Result<BoxedRequest<B>, (Reason, Cause)> {
    let (head, body) = request.into_parts();
    let pause_max = limits.response_timeout;

    // The mutex only provides interior mutability: `buffering` writes this time through `on_frame`,
    // while the loop below reads it.
    let last_frame_at = Mutex::new(Instant::now());
    let mut on_frame = || *last_frame_at.lock() = Instant::now();
    let mut buffering = pin!(body.keep_observed(bytes_max, &mut on_frame));

    let buffered = loop {
        let stalls_at = pause_max.map(|pause_max| *last_frame_at.lock() + pause_max);
        let deadline_at = limits.deadline.map(Deadline::at);
        let Some(wake_at) = stalls_at.into_iter().chain(deadline_at).min() else {
            break buffering.as_mut().await;
        };
        if let Ok(buffered) = tokio::time::timeout_at(wake_at, buffering.as_mut()).await {
            break buffered;
        }

        if limits.deadline.is_some_and(Deadline::has_passed) {
            let cause = "the request body did not arrive in time";
            return Err((Reason::Deadline, cause.into()));
        }
        // The body has stalled only if no frame arrived during the wait. Otherwise keep waiting.
        if let Some(pause_max) = pause_max
            && last_frame_at.lock().elapsed() >= pause_max
        {
            return Err((Reason::Request, UploadStalled(pause_max).into()));
        }
    };

    match buffered {
        Ok(body) => Ok(Box::new(Request::from_parts(head, body))),
        Err(error) => Err((Reason::Request, error.into())),
    }
}
