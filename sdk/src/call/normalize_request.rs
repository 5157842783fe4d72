//! Brings a request into the form that HTTP/1.1 or HTTP/2 requires: target, version and host. Makes
//! it repeatable.
//!
//! Used once per call by `preparation` and `retry_loop`, and for each endpoint by `attempt`.

use std::pin::pin;
use std::time::Duration;

use http::header::HOST;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Method, Request, Uri, Version};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::deadline::Deadline;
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
    let uri = request.uri();
    if uri.authority().is_some() && uri.scheme().is_none() && request.method() != Method::CONNECT {
        return Err("the path of the request does not begin with a slash".into());
    }
    let own_host = match protocol {
        Protocol::Http1 => {
            *request.version_mut() = Version::HTTP_11;
            let authority = request
                .uri()
                .authority()
                .map(|authority| HeaderValue::from_str(host_of(authority)));
            if let Some(authority) = authority {
                request.headers_mut().entry(HOST).or_insert(authority?);
                let path = request
                    .uri()
                    .path_and_query()
                    .cloned()
                    .unwrap_or_else(|| PathAndQuery::from_static("/"));
                *request.uri_mut() = Uri::from(path);
            }
            !has_header(request.headers(), &HOST)
        }
        Protocol::Http2 => {
            *request.version_mut() = Version::HTTP_2;
            let host = request.headers_mut().remove(HOST);
            let authority = match (request.uri().authority(), host) {
                (Some(authority), _) if authority.as_str().contains('@') => {
                    Some(host_of(authority).parse()?)
                }
                (Some(authority), _) => Some(authority.clone()),
                (None, Some(host)) => Some(Authority::try_from(host.as_bytes())?),
                (None, None) => None,
            };
            let own_host = authority.is_none();
            let mut parts = std::mem::take(request.uri_mut()).into_parts();
            parts.scheme = Some(Scheme::HTTP);
            parts.authority =
                Some(authority.unwrap_or_else(|| Authority::from_static("localhost")));
            parts
                .path_and_query
                .get_or_insert_with(|| PathAndQuery::from_static("/"));
            *request.uri_mut() = Uri::from_parts(parts)?;
            own_host
        }
    };
    Ok(own_host)
}

/// Returns host and port without the user's name and password (RFC 9110, section 4.2.4).
fn host_of(authority: &Authority) -> &str {
    authority.as_str().rsplit('@').next().unwrap_or_default()
}

/// Sets the endpoint as the host of a request.
pub(super) fn set_host<B>(request: &mut Request<B>, authority: &str, protocol: Protocol) {
    match protocol {
        Protocol::Http1 => {
            if let Ok(value) = HeaderValue::from_str(authority) {
                request.headers_mut().insert(HOST, value);
            }
        }
        Protocol::Http2 => {
            let mut parts = std::mem::take(request.uri_mut()).into_parts();
            // An endpoint whose authority does not parse cannot have been dialed.
            parts.authority = authority.parse().ok().or(parts.authority);
            *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
        }
    }
}

/// Copies a request, if its body is buffered.
pub(super) fn clone_request<B>(request: &Request<ReplayBody<B>>) -> Option<BoxedRequest<B>> {
    let mut copy = Box::new(Request::new(request.body().try_clone()?));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    Some(copy)
}

/// Copies the head of a request whose body is not buffered.
pub(super) fn clone_head<B>(request: &Request<B>) -> Request<()> {
    let mut copy = Request::new(());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    copy
}

/// Reads a small request body ahead, so that it can be sent again. `pause_max` limits the time
/// between two frames.
pub(super) async fn buffer_body<B: RequestBody>(
    request: BoxedRequest<B>,
    max: usize,
    deadline: Option<Deadline>,
    pause_max: Option<Duration>,
) -> Result<BoxedRequest<B>, (Reason, Cause)> {
    let (head, body) = request.into_parts();
    let moved_at = Mutex::new(Instant::now());
    let mut moved = || *moved_at.lock() = Instant::now();
    let mut buffering = pin!(body.keep_observed(max, &mut moved));
    loop {
        let paused = pause_max.map(|max| *moved_at.lock() + max);
        let Some(limit) = [paused, deadline.map(|deadline| deadline.at())]
            .into_iter()
            .flatten()
            .min()
        else {
            break (&mut buffering).await;
        };
        match tokio::time::timeout_at(limit, &mut buffering).await {
            Ok(buffered) => break buffered,
            Err(_) if deadline.is_some_and(|deadline| deadline.left().is_none()) => {
                return Err((
                    Reason::Deadline,
                    "the request body did not arrive in time".into(),
                ));
            }
            Err(_) => match pause_max {
                Some(max) if moved_at.lock().elapsed() >= max => {
                    return Err((Reason::Request, UploadStalled(max).into()));
                }
                _ => {}
            },
        }
    }
    .map(|body| Box::new(Request::from_parts(head, body)))
    .map_err(|error| (Reason::Request, error.into()))
}
