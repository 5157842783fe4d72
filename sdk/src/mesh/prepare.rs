//! Brings a request into the form in which it is authorized and then served. Pure.

use std::borrow::Cow;

use callboard_proto::enforce::{EscapedSlashes, IncomingHttp, Underscores, normal_path};
use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, HOST, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};

use crate::net::remove_header;

/// The header that tells the application who calls.
pub(super) const CLIENT_CERT: HeaderName = HeaderName::from_static("x-forwarded-client-cert");

/// Normalizes an incoming request before it is authorized, so that the intentions and the
/// application see the same path and headers. Also sets `x-forwarded-client-cert` to `caller`, the
/// verified identity, unless the settings hide it.
///
/// Returns `None` if the request must be refused as malformed.
pub(super) fn prepare<B>(
    request: &mut Request<B>,
    settings: IncomingHttp,
    caller: &HeaderValue,
) -> Option<()> {
    normalize_target(request.uri_mut(), settings)?;

    // Intentions match the authority of the URI, but the application may read `Host`. So overwrite
    // `Host` with the authority (RFC 9112 section 3.2.2).
    if let Some(authority) = request.uri().authority()
        && request.headers().contains_key(HOST)
    {
        let host = HeaderValue::from_str(authority.as_str()).ok()?;
        request.headers_mut().insert(HOST, host);
    }

    let headers = request.headers_mut();
    remove_hop_by_hop_headers(headers)?;

    // Some servers treat `_` in a header name as `-`, so such a header could evade an intention.
    let with_underscore: Vec<HeaderName> = headers
        .keys()
        .filter(|name| name.as_str().contains('_'))
        .cloned()
        .collect();
    for name in with_underscore {
        match settings.underscores {
            Underscores::Reject => return None,
            Underscores::Allow => {}
            Underscores::Drop => drop(headers.remove(name)),
        }
    }

    // The application trusts `x-forwarded-client-cert`, so a value that the caller has sent must
    // never reach it.
    remove_header(headers, &CLIENT_CERT);
    if !settings.hides_caller {
        headers.insert(CLIENT_CERT, caller.clone());
    }
    Some(())
}

/// Normalizes the path and keeps the query. Returns none if the path is not acceptable.
fn normalize_target(uri: &mut Uri, settings: IncomingHttp) -> Option<()> {
    let mut path = Cow::Borrowed(uri.path());
    if path.contains("%00") {
        return None;
    }

    // Slashes are decoded first, so that the dot segments which they hide are resolved below.
    for slash in ["%2F", "%2f", "%5C", "%5c"] {
        match settings.escaped_slashes {
            EscapedSlashes::Reject if path.contains(slash) => return None,
            EscapedSlashes::Unescape => path = path.replace(slash, "/").into(),
            EscapedSlashes::Reject | EscapedSlashes::Keep => {}
        }
    }

    let path = normal_path(&path, settings.merges_slashes);
    if path != uri.path() {
        let target = uri
            .query()
            .map_or_else(|| path.to_string(), |query| format!("{path}?{query}"));
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(target.parse().ok()?);
        *uri = Uri::from_parts(parts).ok()?;
    }
    Some(())
}

/// Removes the headers that `Connection` names, and their names. A proxy would otherwise remove
/// them after the authorization.
fn remove_hop_by_hop_headers(headers: &mut HeaderMap) -> Option<()> {
    let names: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .flat_map(|list| list.as_bytes().split(|byte| *byte == b','))
        .filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok())
        .collect();

    let (remaining, removed): (Vec<_>, Vec<_>) =
        names.iter().partition(|name| stays_in_connection(name));
    if removed.is_empty() {
        return Some(());
    }

    for name in removed {
        headers.remove(name);
    }
    let remaining: Vec<&str> = remaining.into_iter().map(HeaderName::as_str).collect();
    let connection = HeaderValue::from_bytes(remaining.join(", ").as_bytes()).ok()?;
    headers.insert(CONNECTION, connection);
    Some(())
}

/// Whether a name in `Connection` is a connection option, or a header that is never removed.
fn stays_in_connection(name: &HeaderName) -> bool {
    let protected = [
        UPGRADE,
        TE,
        HOST,
        CONTENT_LENGTH,
        TRANSFER_ENCODING,
        AUTHORIZATION,
    ];
    protected.contains(name) || matches!(name.as_str(), "close" | "keep-alive")
}
