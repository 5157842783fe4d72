//! The target of a request: converts it to the form of the next hop, and makes sure that it names
//! one host.
//!
//! Called by `http` before a request is sent.

use std::ops::ControlFlow;

use http::header::{HOST, HeaderValue, MAX_FORWARDS, TRANSFER_ENCODING};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method, Request, Uri, Version};
use http_body::Body as _;

use crate::clients::request_body::RequestBody;

/// A defect in the target or the host of a request. No text quotes the target, which may contain a
/// password.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum InvalidTarget {
    #[error("the target is neither a path nor an absolute URI")]
    AuthorityForm,
    #[error("the target is not an HTTP URI")]
    Scheme,
    #[error("the authority of the target is not a host with an optional port")]
    Authority,
    #[error("the request's authority is malformed")]
    AuthorityAsHeader,
    #[error("only OPTIONS may have the target *")]
    Asterisk,
    #[error("the request has no Host header")]
    MissingHost,
    #[error("the request has more than one Host header")]
    RepeatedHost,
    #[error("the Host header is not a host with an optional port")]
    MalformedHost,
}

/// Checks a request, and converts its target, version and framing for the next hop.
pub(super) fn normalize(
    request: &mut Request<RequestBody>,
    to_http2: bool,
) -> Result<(), InvalidTarget> {
    check(request)?;

    if let Some(authority) = request.uri().authority() {
        // RFC 9112 section 3.2.2: the authority of the target overrides the Host header.
        let host = HeaderValue::from_str(authority.as_str())
            // The cause says no more than that the value is invalid.
            .map_err(|_invalid_value| InvalidTarget::AuthorityAsHeader)?;
        request.headers_mut().insert(HOST, host);
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
    }

    if to_http2 {
        *request.version_mut() = Version::HTTP_2;
        return Ok(());
    }

    *request.version_mut() = Version::HTTP_11;
    let body = request.body();
    let has_unknown_length = !body.is_end_stream() && body.size_hint().exact().is_none();
    if has_unknown_length {
        // Set explicitly, because hyper sends no body with methods such as GET by default.
        request
            .headers_mut()
            .insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    Ok(())
}

/// Checks the target and the host of a request (RFC 9112 section 3.2).
pub(crate) fn check(request: &Request<RequestBody>) -> Result<(), InvalidTarget> {
    let target = request.uri();
    match target.scheme_str() {
        None if target.authority().is_some() && request.method() != Method::CONNECT => {
            return Err(InvalidTarget::AuthorityForm);
        }
        None | Some("http" | "https" | "ws" | "wss") => {}
        Some(_) => return Err(InvalidTarget::Scheme),
    }

    // RFC 9110 sections 4.2.1 and 4.2.4: an empty host and user information are errors.
    if let Some(authority) = target.authority().map(Authority::as_str)
        && (authority.starts_with(':') || !is_host(authority.as_bytes()))
    {
        return Err(InvalidTarget::Authority);
    }
    if target.path() == "*" && request.method() != Method::OPTIONS {
        return Err(InvalidTarget::Asterisk);
    }

    check_host(request.headers(), request.version(), target)
}

/// Returns whether the text is a host with an optional port (RFC 3986 section 3.2), and not a list
/// of them.
fn is_host(text: &[u8]) -> bool {
    let host_length = match text.first() {
        // An IPv6 address has colons of its own, so its bracket ends it.
        Some(b'[') => text
            .iter()
            .position(|byte| *byte == b']')
            .map_or(0, |bracket| bracket + 1),
        _ => text
            .iter()
            .position(|byte| *byte == b':')
            .unwrap_or(text.len()),
    };
    let (host, port) = text.split_at(host_length);

    let is_valid_host = host
        .iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]~%!$&'()*+;=".contains(byte));
    let is_valid_port = match port {
        [] => true,
        [b':', digits @ ..] => digits.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    is_valid_host && is_valid_port
}

/// Checks the Host header (RFC 9112 section 3.2).
fn check_host(headers: &HeaderMap, version: Version, target: &Uri) -> Result<(), InvalidTarget> {
    let mut hosts = headers.get_all(HOST).iter();
    let Some(host) = hosts.next() else {
        if version == Version::HTTP_11 && target.authority().is_none() {
            return Err(InvalidTarget::MissingHost);
        }
        return Ok(());
    };

    if hosts.next().is_some() {
        return Err(InvalidTarget::RepeatedHost);
    }
    if !is_host(host.as_bytes()) {
        return Err(InvalidTarget::MalformedHost);
    }
    Ok(())
}

/// Counts down `Max-Forwards` of a TRACE or OPTIONS request (RFC 9110 section 7.6.2). Returns
/// `Break` if the request may not be forwarded further.
pub(super) fn count_down_max_forwards(request: &mut Request<RequestBody>) -> ControlFlow<()> {
    if !matches!(*request.method(), Method::OPTIONS | Method::TRACE) {
        return ControlFlow::Continue(());
    }

    let headers = request.headers_mut();
    let hops_left = headers
        .get(MAX_FORWARDS)
        .and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
    match hops_left {
        Some(0) => ControlFlow::Break(()),
        Some(hops_left) => {
            headers.insert(MAX_FORWARDS, HeaderValue::from(hops_left - 1));
            ControlFlow::Continue(())
        }
        None => ControlFlow::Continue(()),
    }
}
