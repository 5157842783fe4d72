//! Protects a node that needs no token from web pages in a browser on the same host.
//!
//! A page can make the browser send requests to loopback addresses: directly, or by a name of its
//! own site that it lets resolve to such an address (DNS rebinding). The first kind is recognized
//! by the headers of browsers, the second by the name in `Host`. Other programs send neither. Pure.

use std::net::IpAddr;

use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, HOST, ORIGIN};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};

/// How a browser relates the page that sends a request to this node (Fetch Metadata).
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Domains that no public site can have (RFC 6761, 6762 and 8375, and the private-use domain
/// `internal`).
const LOCAL_DOMAINS: [&str; 5] = [".localhost", ".local", ".internal", ".home.arpa", ".test"];

/// The names that mean this node, in addition to addresses and names that exist only in the local
/// network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNames(Vec<String>);

impl HostNames {
    /// Takes names, `*.DOMAIN` for all names below a domain, or `*` for every name.
    #[must_use]
    pub fn new(names: impl Iterator<Item = String>) -> HostNames {
        HostNames(
            names
                .map(|name| name.trim_end_matches('.').to_ascii_lowercase())
                .collect(),
        )
    }

    fn lists(&self, host: &str) -> bool {
        self.0.iter().any(|name| match name.strip_prefix('*') {
            Some(domain) => domain.is_empty() || host.ends_with(domain),
            None => host == name,
        })
    }

    /// Whether a `Host` can only mean this node. A site on the internet has a name with a public
    /// domain.
    fn means_this_node(&self, host: &str) -> bool {
        let is_local =
            !host.contains('.') || LOCAL_DOMAINS.iter().any(|domain| host.ends_with(domain));
        address(host).is_some() || is_local || self.lists(host)
    }
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || address(host).is_some_and(|address| address.is_loopback())
}

fn normalized(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

/// The host that the request names; empty if it names none.
fn host(parts: &Parts) -> String {
    let header = || {
        parts
            .headers
            .get(HOST)
            .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    let named = parts
        .uri
        .authority()
        .map(ToString::to_string)
        .or_else(header)
        .unwrap_or_default();
    let authority = named.parse::<Authority>();
    normalized(authority.as_ref().map_or(named.as_str(), Authority::host))
}

/// Whether a request is of the usual kind: for the loopback address, and without the headers of
/// browsers.
fn is_plain(Parts { uri, headers, .. }: &Parts) -> bool {
    let port = headers
        .get(HOST)
        .and_then(|host| host.as_bytes().strip_prefix(b"127.0.0.1:"));
    uri.authority().is_none()
        && port.is_some_and(|port| port.iter().all(u8::is_ascii_digit))
        && !headers.keys().any(|name| *name == ORIGIN || *name == SITE)
}

/// Why a request without a token is refused; `None` if it is accepted. `shared` are the headers of
/// every response: an origin that they admit is allowed. With `tls`, the certificate already proves
/// the name.
pub(crate) fn refusal(
    names: &HostNames,
    shared: &[(HeaderName, HeaderValue)],
    parts: &Parts,
    tls: bool,
) -> Option<String> {
    if is_plain(parts) {
        return None;
    }
    let host = host(parts);
    // Against DNS rebinding, which lets a page read too.
    if !tls && !host.is_empty() && !names.means_this_node(&host) {
        return Some(format!(
            "Host {host:?} is not a name of this node. It needs no token from programs on its own \
             host, so it refuses names that a web site could use; add the name to \
             http_config.allowed_hosts, or set up ACLs"
        ));
    }

    let writes = ![Method::GET, Method::HEAD, Method::OPTIONS].contains(&parts.method);
    if !writes || is_meant(names, shared, &parts.headers, &host) {
        return None;
    }
    Some(
        "A page of another web site must not write to this node; add its host to \
         http_config.allowed_hosts if it is meant"
            .to_owned(),
    )
}

/// Whether a write comes from a page of this node, from an admitted page, or from no page.
fn is_meant(
    names: &HostNames,
    shared: &[(HeaderName, HeaderValue)],
    headers: &HeaderMap,
    host: &str,
) -> bool {
    let Some(origin) = headers.get(ORIGIN) else {
        return headers.get(SITE).is_none_or(|site| site != "cross-site");
    };
    let admitted = |(name, value): &(HeaderName, HeaderValue)| {
        *name == ACCESS_CONTROL_ALLOW_ORIGIN && (value == "*" || value == origin)
    };
    let page = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.parse::<Uri>().ok());
    let page = page.as_ref().and_then(Uri::host).map(normalized);
    page.is_some_and(|page| page == host || is_loopback(&page) || names.lists(&page))
        || shared.iter().any(admitted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(
        method: Method,
        headers: &[(&str, &str)],
        shared: &[(HeaderName, HeaderValue)],
        tls: bool,
    ) -> bool {
        let mut request = http::Request::builder().method(method).uri("/v1/kv/a");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let names = HostNames::new(
            ["box.example.com", "*.consul"]
                .into_iter()
                .map(str::to_owned),
        );
        refusal(
            &names,
            shared,
            &request.body(()).unwrap().into_parts().0,
            tls,
        )
        .is_some()
    }

    #[test]
    fn a_host_that_a_web_site_could_have_is_refused() {
        for (host, expect) in [
            ("127.0.0.1:8500", false),
            ("[::1]:8500", false),
            ("[::1]", false),
            ("localhost:8500", false),
            ("LOCALHOST.", false),
            ("consul:8500", false),
            ("registry.internal", false),
            ("box.example.com:80", false),
            ("web.service.consul", false),
            ("", false),
            ("evil.example.com", true),
            ("127.0.0.1.evil.example:8500", true),
            ("localhost.evil.example", true),
            ("notconsul.", false),
            ("x.notconsul", true),
            ("a b.c", true),
        ] {
            assert_eq!(
                refused(Method::GET, &[("host", host)], &[], false),
                expect,
                "{host}"
            );
            assert!(
                !refused(Method::GET, &[("host", host)], &[], true),
                "{host} with a certificate"
            );
        }
        assert!(!refused(Method::GET, &[], &[], false));
        let any = HostNames::new(["*".to_owned()].into_iter());
        assert!(any.means_this_node("evil.example.com"));
    }

    #[test]
    fn a_write_of_another_site_is_refused() {
        let host = ("host", "127.0.0.1:8500");
        let put =
            |more: &[(&str, &str)]| refused(Method::PUT, &[&[host], more].concat(), &[], true);
        assert!(!put(&[]), "no browser");
        assert!(!put(&[
            ("sec-fetch-site", "same-origin"),
            ("origin", "http://127.0.0.1:8500")
        ]));
        assert!(!put(&[("origin", "http://localhost:3000")]));
        assert!(!put(&[("origin", "https://box.example.com")]));
        assert!(put(&[("sec-fetch-site", "cross-site")]));
        assert!(put(&[("origin", "https://evil.example.com")]));
        assert!(put(&[
            ("origin", "https://evil.example.com"),
            ("sec-fetch-site", "same-origin")
        ]));
        assert!(put(&[("origin", "null")]));
        let origin = ("origin", "https://ui.example.com");
        assert!(
            !refused(Method::GET, &[host, origin], &[], false),
            "browsers do not show the answer to the page"
        );
        for (value, expect) in [
            ("*", false),
            ("https://ui.example.com", false),
            ("https://other.example.com", true),
        ] {
            let shared = [(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static(value))];
            assert_eq!(
                refused(Method::PUT, &[host, origin], &shared, false),
                expect,
                "{value}"
            );
        }
    }
}
