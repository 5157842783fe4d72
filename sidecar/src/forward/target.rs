//! The target of a request: converts it to the form of the next hop, and makes sure that it names
//! one host.
//!
//! Called by `http` before a request is sent.

use http::header::{HOST, HeaderValue, MAX_FORWARDS, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Request, Uri, Version};
use http_body::Body as _;

use crate::clients::request_body::RequestBody;

/// Converts the target, the version and the framing.
///
/// # Errors
/// A description of the defect in the request.
pub(super) fn normalize(
    request: &mut Request<RequestBody>,
    to_http2: bool,
) -> Result<(), &'static str> {
    check(request)?;
    if let Some(authority) = request.uri().authority() {
        // RFC 9112 section 3.2.2: the authority of the target overrides the Host header.
        let host = HeaderValue::from_str(authority.as_str())
            .map_err(|_| "the request's authority is malformed")?;
        request.headers_mut().insert(HOST, host);
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
    }
    *request.version_mut() = if to_http2 {
        Version::HTTP_2
    } else {
        Version::HTTP_11
    };
    if !to_http2 && !request.body().is_end_stream() && request.body().size_hint().exact().is_none()
    {
        // Set explicitly, because hyper sends no body with methods such as GET by default.
        request
            .headers_mut()
            .insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    Ok(())
}

/// Checks the target and the host of a request (RFC 9112 section 3.2).
///
/// # Errors
/// A description of the defect. It does not quote the target, which may contain a password.
pub(crate) fn check(request: &Request<RequestBody>) -> Result<(), &'static str> {
    let target = request.uri();
    match (target.scheme_str(), target.authority()) {
        (None, Some(_)) if request.method() != Method::CONNECT => {
            Err("the target is neither a path nor an absolute URI")
        }
        (Some(scheme), _) if !matches!(scheme, "http" | "https" | "ws" | "wss") => {
            Err("the target is not an HTTP URI")
        }
        // RFC 9110 sections 4.2.1 and 4.2.4: an empty host and user information are errors.
        (_, Some(authority))
            if authority.host().is_empty() || !is_host(authority.as_str().as_bytes()) =>
        {
            Err("the authority of the target is not a host with an optional port")
        }
        _ if target.path() == "*" && request.method() != Method::OPTIONS => {
            Err("only OPTIONS may have the target *")
        }
        _ => check_host(request.headers(), request.version(), target),
    }
}

/// Returns whether the text is a host with an optional port (RFC 3986 section 3.2), and not a list
/// of them.
fn is_host(text: &[u8]) -> bool {
    let end = match text.first() {
        Some(b'[') => text
            .iter()
            .position(|byte| *byte == b']')
            .map_or(0, |bracket| bracket + 1),
        _ => text
            .iter()
            .position(|byte| *byte == b':')
            .unwrap_or(text.len()),
    };
    let (host, port) = text.split_at(end);
    host.iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]~%!$&'()*+;=".contains(byte))
        && port
            .split_first()
            .is_none_or(|(colon, digits)| *colon == b':' && digits.iter().all(u8::is_ascii_digit))
}

/// Checks the Host header (RFC 9112 section 3.2).
fn check_host(headers: &HeaderMap, version: Version, target: &Uri) -> Result<(), &'static str> {
    let mut hosts = headers.get_all(HOST).iter();
    let Some(host) = hosts.next() else {
        return match version {
            Version::HTTP_11 if target.authority().is_none() => {
                Err("the request has no Host header")
            }
            _ => Ok(()),
        };
    };
    if hosts.next().is_some() {
        return Err("the request has more than one Host header");
    }
    if !is_host(host.as_bytes()) {
        return Err("the Host header is not a host with an optional port");
    }
    Ok(())
}

/// Counts down `Max-Forwards` of a TRACE or OPTIONS request (RFC 9110 section 7.6.2). Returns
/// whether the request ends here.
pub(super) fn ends_here(request: &mut Request<RequestBody>) -> bool {
    if !matches!(*request.method(), Method::OPTIONS | Method::TRACE) {
        return false;
    }
    let left = request
        .headers()
        .get(MAX_FORWARDS)
        .and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
    match left {
        Some(0) => true,
        Some(left) => {
            request
                .headers_mut()
                .insert(MAX_FORWARDS, HeaderValue::from(left - 1));
            false
        }
        None => false,
    }
}
