//! The headers that describe one hop (RFC 9110 section 7.6.1, RFC 9112 section 6.1).
//!
//! A call to an upstream gets no `Via`, `Forwarded` or `X-Forwarded-*` header: the sidecar acts as
//! the application, whose loopback address is useless to an instance. Such headers from the
//! application or a gateway are kept. Called by `http` for each direction.

use std::net::IpAddr;
use std::time::Duration;

use callboard::internal::net::{has_header, remove_header};
use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION, TE, TRANSFER_ENCODING, UPGRADE,
};

static KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
static PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
pub(crate) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) static CLIENT_CERT: HeaderName = HeaderName::from_static("x-forwarded-client-cert");
/// Tells an inbound port that `X-Forwarded-For` already ends with the client of an edge.
pub(crate) static FROM_EDGE: HeaderName = HeaderName::from_static("callboard-edge");
/// Tells an inbound port or an Envoy how long the caller waits for the head of the response.
static RESPONSE_TIMEOUT: HeaderName = HeaderName::from_static("x-envoy-expected-rq-timeout-ms");

/// Asks the next hop to wait as long as this one, unless an earlier hop has stated its own time.
pub(super) fn state_response_timeout(headers: &mut HeaderMap, timeout: Duration) {
    let millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    headers.entry(&RESPONSE_TIMEOUT).or_insert(millis.into());
}

/// Returns an address as `X-Forwarded-For` lists it.
pub(crate) fn forwarded_address(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_canonical().to_string()).expect("an address is a value")
}

/// Appends an address to `X-Forwarded-For`, and joins its lines.
pub(crate) fn append_forwarded_for(headers: &mut HeaderMap, address: &HeaderValue) {
    let list = if has_header(headers, &FORWARDED_FOR) {
        let lines = headers.get_all(&FORWARDED_FOR).iter();
        let earlier = lines.filter(|line| !line.is_empty());
        let parts: Vec<_> = earlier
            .chain([address])
            .map(HeaderValue::as_bytes)
            .collect();
        HeaderValue::try_from(parts.join(&b", "[..]))
            .expect("header values and an address form a value")
    } else {
        address.clone()
    };

    remove_header(headers, &FORWARDED_FOR);
    headers.insert(&FORWARDED_FOR, list);
}

/// Removes the headers of the client's hop. Returns the protocol that the client wants to upgrade
/// to.
pub(crate) fn strip_request(headers: &mut HeaderMap) -> Option<HeaderValue> {
    if !has_hop_header(headers) {
        return None;
    }
    let upgrade = strip_connection(headers);
    // Proxy credentials are not meant for the instance.
    headers.remove(PROXY_AUTHORIZATION);

    // Only the willingness to receive trailers is forwarded; transfer codings apply to one hop.
    let te = headers.remove(TE);
    if te.is_some_and(|te| accepts_trailers(&te)) {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    upgrade
}

/// Returns whether a `TE` header lists `trailers`.
fn accepts_trailers(te: &HeaderValue) -> bool {
    let Ok(list) = te.to_str() else { return false };
    list.split(',')
        .any(|item| item.trim().eq_ignore_ascii_case("trailers"))
}

/// Removes the headers of the instance's hop. Returns the protocol that the instance upgrades to.
pub(crate) fn strip_response(headers: &mut HeaderMap) -> Option<HeaderValue> {
    if !has_hop_header(headers) {
        return None;
    }
    let upgrade = strip_connection(headers);
    if has_header(headers, &PROXY_AUTHENTICATE) {
        headers.remove(PROXY_AUTHENTICATE);
    }
    upgrade
}

/// Returns whether there may be something to remove. One pass costs less than a lookup of each
/// name.
fn has_hop_header(headers: &HeaderMap) -> bool {
    headers
        .keys()
        .any(|name| is_hop(name) || matches!(*name, TE | PROXY_AUTHENTICATE | PROXY_AUTHORIZATION))
}

/// Returns whether a header is hop-by-hop in both directions.
fn is_hop(name: &HeaderName) -> bool {
    matches!(*name, CONNECTION | TRANSFER_ENCODING | UPGRADE)
        || *name == KEEP_ALIVE
        || *name == PROXY_CONNECTION
}

/// Returns the transfer codings other than `chunked`, which are not decoded here (RFC 9112 section
/// 6.1). Without the header that names them, the receiver could not read the body.
#[inline]
pub(crate) fn unsupported_coding(headers: &HeaderMap) -> Option<String> {
    if !has_header(headers, &TRANSFER_ENCODING) {
        return None;
    }
    let lines = headers.get_all(TRANSFER_ENCODING);
    let is_chunked = |line: &HeaderValue| {
        line.as_bytes()
            .trim_ascii()
            .eq_ignore_ascii_case(b"chunked")
    };
    if lines.iter().map(is_chunked).eq([true]) {
        return None;
    }

    let texts = lines
        .iter()
        .map(|line| String::from_utf8_lossy(line.as_bytes()));
    Some(texts.collect::<Vec<_>>().join(", "))
}

/// Joins the cookies of an HTTP/2 request, because HTTP/1.1 has one header for them (RFC 9113
/// section 8.2.3).
#[inline]
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    // Comparing the lengths spares most requests the lookup.
    let has_repeated_names = headers.len() != headers.keys_len();
    if !has_repeated_names || headers.get_all(COOKIE).iter().nth(1).is_none() {
        return;
    }

    let joined = headers
        .get_all(COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect::<Vec<_>>()
        .join(&b"; "[..]);
    if let Ok(joined) = HeaderValue::from_bytes(&joined) {
        headers.insert(COOKIE, joined);
    }
}

/// Returns the protocols of an `Upgrade` header that instances may switch to. A change of the HTTP
/// version concerns only one hop; the sidecar declines it, so the request stays as it is (RFC 9110
/// section 7.8).
fn end_to_end_protocols(value: HeaderValue) -> Option<HeaderValue> {
    let text = value.to_str().ok()?;
    let mut protocols = text
        .split(',')
        .map(str::trim)
        .filter(|protocol| !protocol.is_empty());

    if !protocols.clone().any(is_hop_protocol) {
        let is_empty = protocols.next().is_none();
        return if is_empty { None } else { Some(value) };
    }

    let rest: Vec<&str> = protocols
        .filter(|protocol| !is_hop_protocol(protocol))
        .collect();
    if rest.is_empty() {
        return None;
    }
    HeaderValue::from_bytes(rest.join(", ").as_bytes()).ok()
}

/// Returns whether an entry of `Upgrade`, such as `HTTP/2.0`, only changes the transport of a hop.
fn is_hop_protocol(protocol: &str) -> bool {
    let name = protocol.split('/').next().unwrap_or_default();
    ["h2c", "h2", "http", "tls"]
        .iter()
        .any(|hop| name.eq_ignore_ascii_case(hop))
}

/// Removes the headers that `Connection` names, and those that are always hop-by-hop. Returns the
/// protocols of `Upgrade`, which counts only if `Connection` names it.
fn strip_connection(headers: &mut HeaderMap) -> Option<HeaderValue> {
    let mut upgrade = None;
    for name in named_by_connection(headers) {
        let value = headers.remove(&name);
        if name == UPGRADE {
            upgrade = value.and_then(end_to_end_protocols);
        }
    }

    while let Some(name) = headers.keys().find(|name| is_hop(name)).cloned() {
        headers.remove(name);
    }
    upgrade
}

/// Removes the headers that `Connection` names ahead of [`strip_request`], which then leaves alone
/// the headers that are added in between.
pub(crate) fn remove_named_by_connection(headers: &mut HeaderMap) {
    let named = named_by_connection(headers);
    if named.iter().all(is_hop) {
        return;
    }

    for name in named.iter().filter(|name| !is_hop(name)) {
        headers.remove(name);
    }
    headers.remove(CONNECTION);
    if named.contains(&UPGRADE) {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Returns the headers that `Connection` names and may remove.
fn named_by_connection(headers: &HeaderMap) -> Vec<HeaderName> {
    let mut named = Vec::new();
    // The two common values need no parsing: `Keep-Alive` is removed below, and `close` is not a
    // header.
    let lists = headers.iter().filter(|(name, value)| {
        **name == CONNECTION && *value != "keep-alive" && *value != "close"
    });
    for list in lists.filter_map(|(_, value)| value.to_str().ok()) {
        named.extend(
            list.split(',')
                .filter_map(|name| HeaderName::from_bytes(name.trim().as_bytes()).ok()),
        );
    }

    named.retain(|name| !is_end_to_end(name));
    named
}

/// Headers that `Connection` cannot remove: without them the message itself would change, which
/// enables request smuggling. `TE` is handled later.
fn is_end_to_end(name: &HeaderName) -> bool {
    *name == http::header::HOST
        || *name == CONTENT_LENGTH
        || *name == TE
        || *name == http::header::AUTHORIZATION
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        lines
            .iter()
            .map(|(name, value)| {
                (
                    name.parse::<HeaderName>().unwrap(),
                    value.parse::<HeaderValue>().unwrap(),
                )
            })
            .collect()
    }

    fn names(headers: &HeaderMap) -> Vec<&str> {
        let mut names: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let mut map = headers(&[
            ("host", "a"),
            ("connection", "keep-alive, X-Mine , x-other"),
            ("connection", "close"),
            ("keep-alive", "timeout=5"),
            ("proxy-connection", "keep-alive"),
            ("proxy-authorization", "Basic x"),
            ("transfer-encoding", "chunked"),
            ("x-mine", "1"),
            ("x-other", "2"),
            ("x-kept", "3"),
            ("upgrade", "h2c"),
            ("te", "gzip, Trailers"),
        ]);
        assert_eq!(
            strip_request(&mut map),
            None,
            "an Upgrade header without Connection: upgrade is ignored"
        );
        assert_eq!(names(&map), ["host", "te", "x-kept"]);
        assert_eq!(map["te"], "trailers");
    }

    #[test]
    fn connection_cannot_remove_headers_that_frame_the_message() {
        let mut map = headers(&[
            ("connection", "host, content-length, authorization, te"),
            ("host", "a"),
            ("content-length", "3"),
            ("authorization", "Bearer x"),
            ("te", "trailers"),
        ]);
        assert_eq!(strip_request(&mut map), None);
        assert_eq!(
            names(&map),
            ["authorization", "content-length", "host", "te"]
        );
    }

    #[test]
    fn a_change_of_the_http_version_is_not_forwarded() {
        for (given, kept) in [
            ("h2c", None),
            ("HTTP/2.0, TLS/1.3", None),
            ("h2c, websocket", Some("websocket")),
            ("irc/6.9, foo", Some("irc/6.9, foo")),
            ("", None),
        ] {
            let mut map = headers(&[
                ("connection", "upgrade, http2-settings"),
                ("http2-settings", "AA"),
                ("upgrade", given),
            ]);
            assert_eq!(
                strip_request(&mut map)
                    .as_ref()
                    .map(|value| value.to_str().unwrap()),
                kept,
                "{given}"
            );
            assert!(map.is_empty());
        }
    }

    #[test]
    fn codings_other_than_chunked_are_named() {
        assert_eq!(
            unsupported_coding(&headers(&[("transfer-encoding", "Chunked")])),
            None
        );
        assert_eq!(
            unsupported_coding(&headers(&[("transfer-encoding", "gzip, chunked")])).unwrap(),
            "gzip, chunked"
        );
        let two = headers(&[
            ("transfer-encoding", "gzip"),
            ("transfer-encoding", "chunked"),
        ]);
        assert_eq!(unsupported_coding(&two).unwrap(), "gzip, chunked");
    }

    #[test]
    fn cookies_are_joined() {
        let mut map = headers(&[("cookie", "a=1"), ("cookie", "b=2"), ("x", "1")]);
        join_cookies(&mut map);
        assert_eq!(
            (map.get_all("cookie").iter().count(), &map["cookie"]),
            (1, &HeaderValue::from_static("a=1; b=2"))
        );
    }

    #[test]
    fn the_protocol_of_an_upgrade_is_returned() {
        let mut map = headers(&[
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("x", "1"),
        ]);
        assert_eq!(strip_request(&mut map).unwrap(), "websocket");
        assert_eq!(names(&map), ["x"]);
    }
}
