//! The forwarding headers, which tell a service who has called the edge, and how. Pure.
//!
//! Any client can write them. So they are set from the connection, and only those of a trusted
//! proxy are kept.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};

use super::rules::Networks;
use crate::clients::outside::{OutsideConnection, address_text};
use crate::forward::headers::{FORWARDED_FOR, append_forwarded_for, forwarded_address};

static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Returns whether applications take a header for the word of their proxy.
pub(super) fn is_forwarding_header(name: &str) -> bool {
    name.starts_with("x-forwarded-")
        || matches!(
            name,
            "forwarded"
                | "x-real-ip"
                | "x-client-ip"
                | "true-client-ip"
                | "x-original-url"
                | "x-rewrite-url"
        )
}

/// Returns the client behind the trusted proxy at `peer`: the last address in `X-Forwarded-For`
/// that is not itself trusted. That client may have written everything before it.
pub(super) fn client_behind(peer: IpAddr, headers: &HeaderMap, trusted: &Networks) -> IpAddr {
    let lists = headers.get_all(&FORWARDED_FOR).iter();
    let entries = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));

    let mut client = peer;
    for entry in entries.rev() {
        match parse_address(entry) {
            Some(address) if trusted.contains(client) => client = address,
            _ => break,
        }
    }
    client
}

/// Some load balancers add the port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    let with_port = || Some(text.parse::<SocketAddr>().ok()?.ip());
    Some(text.parse().ok().or_else(with_port)?.to_canonical())
}

/// Returns whether the client has used TLS, to the edge or to a trusted proxy.
pub(super) fn is_secure(connection: &OutsideConnection, headers: &HeaderMap) -> bool {
    connection.is_tls || (connection.is_proxy() && headers.get(&PROTO).is_some_and(names_tls))
}

/// Reads `X-Forwarded-Proto`. In a list from several proxies, the scheme of the client comes first.
fn names_tls(schemes: &HeaderValue) -> bool {
    let mut schemes = schemes.as_bytes().split(|byte| *byte == b',');
    let first = schemes.next().unwrap_or_default().trim_ascii();
    first.eq_ignore_ascii_case(b"https") || first.eq_ignore_ascii_case(b"wss")
}

/// What the edge has seen of a request.
pub(super) struct Origin<'a> {
    pub(super) connection: &'a OutsideConnection,
    pub(super) client: IpAddr,
    /// The host and port that the client has asked for.
    pub(super) host: HeaderValue,
    /// The port in `host`, if it has one.
    pub(super) port: Option<u16>,
    /// What the route removes from the path.
    pub(super) stripped: Option<&'a str>,
}

/// Sets the headers. Those that are present are from a trusted proxy, and stay.
pub(super) fn set(headers: &mut HeaderMap, origin: Origin<'_>) {
    let connection = origin.connection;
    if connection.is_proxy() {
        append_forwarded_for(headers, &forwarded_address(connection.peer()));
        headers.insert(&REAL_IP, address_text(origin.client));
    } else {
        headers.insert(&FORWARDED_FOR, connection.peer_text.clone());
        headers.insert(&REAL_IP, connection.peer_text.clone());
    }

    // The port is the one that the client knows, which a container's may differ from.
    let (proto, default_port) = if is_secure(connection, headers) {
        ("https", "443")
    } else {
        ("http", "80")
    };
    let port = origin.port.map(HeaderValue::from);
    let port = port.unwrap_or(HeaderValue::from_static(default_port));
    headers
        .entry(&PROTO)
        .or_insert(HeaderValue::from_static(proto));
    headers.entry(&PORT).or_insert(port);
    headers.entry(&HOST).or_insert(origin.host);

    // A normalized path is ASCII.
    if let Some(prefix) = origin
        .stripped
        .and_then(|it| HeaderValue::from_bytes(it.as_bytes()).ok())
    {
        headers.insert(&PREFIX, prefix);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_of_the_client_is_the_first() {
        for (schemes, expected) in [
            ("HTTPS", true),
            ("wss", true),
            ("https , http", true),
            ("http,https", false),
            ("", false),
        ] {
            let value = HeaderValue::from_static(schemes);
            assert_eq!(names_tls(&value), expected, "{schemes}");
        }
    }
}
