//! Looks for headers that most messages do not have.

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

/// The header or trailer with the status of a gRPC call. A name given as text would be parsed at
/// each lookup.
pub(crate) static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Up to this many headers, comparing all names costs less than hashing one.
const SCAN_MAX: usize = 12;

/// Reports whether a message has gRPC's content type. gRPC-Web does not count: its status is inside
/// the body.
#[must_use]
pub fn is_grpc(headers: &HeaderMap) -> bool {
    // Most responses have this header, so a scan would only precede the lookup.
    let Some(content_type) = headers.get(CONTENT_TYPE) else {
        return false;
    };
    let suffix = content_type.as_bytes().strip_prefix(b"application/grpc");
    suffix.is_some_and(|suffix| matches!(suffix.first(), None | Some(b'+' | b';' | b' ')))
}

/// Reports whether a response is a gRPC stream or server-sent events, which its client asks for again
/// when it ends. Events that respond to a POST are its result instead.
pub(crate) fn is_subscription(method: &Method, headers: &HeaderMap) -> bool {
    let is_events = || {
        find_header(headers, &CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
    };
    is_grpc(headers) || (method == Method::GET && is_events())
}

/// As [`HeaderMap::contains_key`].
#[inline]
#[must_use]
pub fn has_header(headers: &HeaderMap, name: &HeaderName) -> bool {
    if headers.keys_len() <= SCAN_MAX {
        headers.keys().any(|key| key == name)
    } else {
        headers.contains_key(name)
    }
}

/// As [`HeaderMap::get`].
#[inline]
#[must_use]
pub fn find_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    // Walking the names alone costs much less than walking them with their values.
    if headers.keys_len() <= SCAN_MAX && !has_header(headers, name) {
        return None;
    }
    headers.get(name)
}

/// Removes a header in every spelling, because CGI and its descendants read an underscore as a
/// hyphen.
pub fn remove_header(headers: &mut HeaderMap, name: &HeaderName) {
    while let Some(key) = headers.keys().find(|key| is_spelling(key, name)).cloned() {
        headers.remove(key);
    }
}

/// Returns whether `key` equals `name` once its underscores are read as hyphens.
#[inline]
fn is_spelling(key: &HeaderName, name: &HeaderName) -> bool {
    let key = key.as_str();
    let name = name.as_str();
    let with_hyphens = key
        .bytes()
        .map(|byte| if byte == b'_' { b'-' } else { byte });
    key.len() == name.len() && with_hyphens.eq(name.bytes())
}
