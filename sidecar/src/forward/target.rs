//! The target of a request: converts it to the form of the next hop, and makes sure that it names one host.
//!
//! Called by `http` before a request is sent.

use http::header::{HOST, HeaderValue, MAX_FORWARDS, TRANSFER_ENCODING};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Request, Uri, Version};
use http_body::Body as _;

use super::request_body::RequestBody;

/// Converts the target, the version and the framing. `version` is the client's.
///
/// # Errors
/// A description of the defect in the request.
pub(super) fn normalize(
    request: &mut Request<RequestBody>,
    version: Version,
    to_http2: bool,
) -> Result<(), &'static str> {
    if version <= Version::HTTP_11 {
        check_host(request.headers(), version, request.uri())?;
    }
    if let Some(authority) = request.uri().authority() {
        // RFC 9112 section 3.2.2: the authority of the target overrides the Host header.
        let host = HeaderValue::from_str(authority.as_str()).map_err(|_| "the request's authority is malformed")?;
        request.headers_mut().insert(HOST, host);
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
    }
    *request.version_mut() = if to_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
    if !to_http2 && !request.body().is_end_stream() && request.body().size_hint().exact().is_none() {
        // Set explicitly, because hyper sends no body with methods such as GET by default.
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    Ok(())
}

/// Checks the Host header (RFC 9112 section 3.2).
fn check_host(headers: &HeaderMap, version: Version, target: &Uri) -> Result<(), &'static str> {
    let mut hosts = headers.get_all(HOST).iter();
    let Some(host) = hosts.next() else {
        return match version {
            Version::HTTP_11 if target.authority().is_none() => Err("the request has no Host header"),
            _ => Ok(()),
        };
    };
    if hosts.next().is_some() {
        return Err("the request has more than one Host header");
    }
    let separates = |byte: &u8| matches!(byte, b' ' | b'\t' | b',' | b'/' | b'?' | b'#' | b'@' | b'\\');
    if host.as_bytes().iter().any(separates) {
        return Err("the Host header is not a host with an optional port");
    }
    Ok(())
}

/// Counts down `Max-Forwards` of a TRACE or OPTIONS request (RFC 9110 section 7.6.2). Returns whether the request ends
/// here.
pub(super) fn ends_here(request: &mut Request<RequestBody>) -> bool {
    if !matches!(*request.method(), Method::OPTIONS | Method::TRACE) {
        return false;
    }
    let left = request.headers().get(MAX_FORWARDS).and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
    match left {
        Some(0) => true,
        Some(left) => {
            request.headers_mut().insert(MAX_FORWARDS, HeaderValue::from(left - 1));
            false
        }
        None => false,
    }
}
