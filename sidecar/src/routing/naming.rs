//! The ways in which a request on the shared outbound port names its destination. Pure.
//!
//! | Form | Example |
//! | --- | --- |
//! | a host of the catalog, in `Host` or in a proxy request | `http://users/7`, `http://users.service.consul/7` |
//! | a host below `localhost` | `http://users.localhost:9100/7` |
//! | the first segment of the path | `http://localhost:9100/users/7` |
//! | any other host in a proxy request, if that is allowed | `CONNECT example.com:443` |

use std::net::IpAddr;

use callboard::internal::name::{Host, HostError, parse_host};
use http::header::HOST;
use http::uri::{Authority, PathAndQuery};
use http::{Method, Request, Uri, Version};

use crate::upstreams::named::OutsideHost;

/// Returns the host and port that a request is addressed to; empty if it has none.
pub(super) fn authority<B>(request: &Request<B>) -> &[u8] {
    match request.uri().authority() {
        Some(authority) => authority.as_str().as_bytes(),
        None => request
            .headers()
            .get(HOST)
            .map_or(&[], |host| host.as_bytes()),
    }
}

/// Returns whether the client treats the port as a proxy, and not as the server. In HTTP/2 every
/// request has an authority.
fn is_proxy_request<B>(request: &Request<B>) -> bool {
    request.method() == Method::CONNECT
        || (request.uri().authority().is_some() && request.version() <= Version::HTTP_11)
}

/// Returns whether a request is addressed to the port itself, so that its path names the service.
pub(super) fn names_by_path<B>(request: &Request<B>, own_port: Option<u16>) -> bool {
    let Ok(authority) = Authority::try_from(authority(request)) else {
        return false;
    };
    let host = authority.host();
    let ip = without_brackets(host).parse::<IpAddr>();
    let is_localhost = host.eq_ignore_ascii_case("localhost");
    if !is_proxy_request(request) {
        return is_localhost || ip.is_ok();
    }

    // With `http_proxy` set, a client sends even the requests for this port through it.
    let is_local = is_localhost || ip.is_ok_and(|ip| ip.is_loopback());
    let is_own_port = own_port.is_some() && authority.port_u16() == own_port;
    is_local && is_own_port && request.method() != Method::CONNECT
}

/// Removes the first segment from the path of a request, and returns it; none if it is empty.
pub(super) fn take_first_segment<B>(request: &mut Request<B>) -> Option<String> {
    let path = request.uri().path().strip_prefix('/')?;
    let (name, rest) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() {
        return None;
    }
    let name = name.to_owned();
    let target = match request.uri().query() {
        Some(query) => format!("/{rest}?{query}"),
        None => format!("/{rest}"),
    };

    // The end of a valid target is valid too.
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(target).ok()?);
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    Some(name)
}

/// Parses a name of the catalog, which may stand before `.localhost`.
///
/// # Errors
/// When it is not one.
pub(super) fn service(authority: &str, domain: &str) -> Result<Host, HostError> {
    let lower = authority.to_ascii_lowercase();
    let host = lower.split(':').next().unwrap_or_default();
    match host.trim_end_matches('.').strip_suffix(".localhost") {
        Some(name) => local_name(name, domain),
        None => parse_host(authority, domain),
    }
}

/// Parses a name from a path or before `.localhost`. No outside host can be meant there, so
/// `TAG.SERVICE` needs no domain.
///
/// # Errors
/// When it is not a name of the catalog.
pub(super) fn local_name(name: &str, domain: &str) -> Result<Host, HostError> {
    match parse_host(name, domain) {
        Err(HostError::Foreign { .. }) => parse_host(&format!("{name}.service.{domain}"), domain),
        parsed => parsed,
    }
}

/// Returns the host of a proxy request. Any other request may come from a web page whose name was
/// pointed at this port, and is never passed on.
pub(super) fn outside_host<B>(request: &Request<B>) -> Option<OutsideHost> {
    let uri = request.uri();
    let authority = uri.authority().filter(|_| is_proxy_request(request))?;
    let is_https = matches!(uri.scheme_str(), Some("https" | "wss"));
    let default_port = if is_https { 443 } else { 80 };

    Some(OutsideHost {
        name: without_brackets(authority.host()).to_ascii_lowercase(),
        port: authority.port_u16().unwrap_or(default_port),
        is_https,
    })
}

fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(target: &str, host: &str) -> Request<()> {
        Request::get(target).header(HOST, host).body(()).unwrap()
    }

    #[test]
    fn only_a_request_for_the_port_itself_names_the_service_by_its_path() {
        for (target, host, expected) in [
            ("/users", "localhost:9100", true),
            ("/users", "10.0.0.1:9100", true),
            ("/users", "[::1]:9100", true),
            ("http://localhost:9100/users", "localhost:9100", true),
            ("http://localhost:3000/users", "localhost:3000", false),
            ("http://10.0.0.1:9100/users", "10.0.0.1:9100", false),
            ("/users", "users.localhost:9100", false),
            ("/users", "example.com", false),
        ] {
            let found = names_by_path(&request(target, host), Some(9100));
            assert_eq!(found, expected, "{target} at {host}");
        }
    }

    #[test]
    fn the_first_segment_is_removed_and_the_rest_stays_as_it_is() {
        for (target, name, rest) in [
            ("/users/7?a=%2F", Some("users"), "/7?a=%2F"),
            ("/users", Some("users"), "/"),
            ("/users?a", Some("users"), "/?a"),
            ("/users//a/", Some("users"), "//a/"),
            ("/", None, "/"),
            ("//users", None, "//users"),
        ] {
            let mut request = request(target, "localhost");
            assert_eq!(take_first_segment(&mut request).as_deref(), name);
            assert_eq!(request.uri().to_string(), rest);
        }
    }

    #[test]
    fn a_name_before_localhost_may_have_a_tag() {
        let host = service("V2.Users.localhost:9100", "consul").unwrap();
        assert_eq!(host.service.as_str(), "users");
        assert_eq!(host.tag.as_deref(), Some("v2"));
        assert!(service("v2.users:9100", "consul").is_err());
    }
}
