//! Keeps the pages of other web sites away from ports that need no token.
//!
//! A page can make a browser send requests to loopback and private addresses: directly, or by a
//! name of its own site that it lets resolve to such an address (DNS rebinding). The first kind
//! shows in `Origin` and in Fetch Metadata, the second in `Host`. A page cannot change those
//! headers. Programs that are no browsers are never refused.

use std::net::IpAddr;

use http::header::{
    ACCEPT_ENCODING, ACCEPT_LANGUAGE, CONNECTION, FORWARDED, HOST, ORIGIN, REFERER, UPGRADE,
    USER_AGENT, VIA,
};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, Version};

/// How the page that sends a request relates to its target.
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
/// What the browser does with the response.
const DESTINATION: HeaderName = HeaderName::from_static("sec-fetch-dest");

/// Domains that no public site can have (RFC 6761, 6762 and 8375, and the private-use domain
/// `internal`).
const LOCAL_DOMAINS: [&str; 5] = [".localhost", ".local", ".internal", ".home.arpa", ".test"];

/// The names that mean this host, in addition to addresses and names that exist only in the local
/// network. Pages of these hosts may send requests too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNames(Vec<String>);

/// Who uses a port, besides programs and the pages of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visitors {
    /// No one else.
    None,
    /// People who follow a link on another site.
    Links,
    /// The visitors of a proxy or back end, which passes their headers on.
    Forwarded {
        /// The port at which the request has arrived.
        port: u16,
    },
}

/// The guard of one port.
#[derive(Debug, Clone, Copy)]
pub struct Guard<'a> {
    /// The names of this host.
    pub names: &'a HostNames,
    /// Who else may send requests.
    pub visitors: Visitors,
    /// The value of `Access-Control-Allow-Origin` in the responses of this port.
    pub shared_with: Option<&'a HeaderValue>,
    /// Whether the connection has TLS, whose certificate proves the name in `Host`.
    pub tls: bool,
}

/// What the guard reads of a request.
#[derive(Debug, Clone, Copy)]
pub struct Head<'a> {
    method: &'a Method,
    uri: &'a Uri,
    version: Version,
    headers: &'a HeaderMap,
}

impl<'a> From<&'a Parts> for Head<'a> {
    fn from(parts: &'a Parts) -> Head<'a> {
        Head {
            method: &parts.method,
            uri: &parts.uri,
            version: parts.version,
            headers: &parts.headers,
        }
    }
}

impl<'a, B> From<&'a Request<B>> for Head<'a> {
    fn from(request: &'a Request<B>) -> Head<'a> {
        Head {
            method: request.method(),
            uri: request.uri(),
            version: request.version(),
            headers: request.headers(),
        }
    }
}

/// Why the request of a browser is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `Host` has a name that a web site could own.
    #[error("Host {0:?} is not a name of this host, so a browser must not use it")]
    Host(String),
    /// The request comes from a page of another site.
    #[error("A page of another web site must not send requests to this port")]
    OtherSite,
}

/// Whether a browser has sent these headers.
#[must_use]
pub fn is_browser(headers: &HeaderMap) -> bool {
    // One pass, because this is on the path of every request.
    headers.iter().any(|(name, value)| match name.as_str() {
        "origin" | "sec-fetch-site" => true,
        _ if name == USER_AGENT => {
            value.as_bytes().starts_with(b"Mozilla/") && !contains(value, "powershell")
        }
        // A page can replace the user agent, but cannot remove this header. Node's `fetch` sends
        // it too, and then a mode without a site.
        _ if name == ACCEPT_LANGUAGE => !headers.contains_key(MODE),
        _ => false,
    })
}

impl HostNames {
    /// Takes names, `*.DOMAIN` for all names below a domain, or `*` for every name.
    #[must_use]
    pub fn new(names: impl Iterator<Item = String>) -> HostNames {
        HostNames(names.map(|name| normalized(&name)).collect())
    }

    fn lists(&self, host: &str) -> bool {
        self.0.iter().any(|name| match name.strip_prefix('*') {
            Some(domain) => host.ends_with(domain),
            None => host == name,
        })
    }

    /// A site on the internet has a name with a public domain.
    fn means_this_host(&self, host: &str) -> bool {
        let is_local =
            !host.contains('.') || LOCAL_DOMAINS.iter().any(|domain| host.ends_with(domain));
        address(host).is_some() || is_local || self.lists(host)
    }
}

impl Guard<'_> {
    /// Checks the head of a request.
    ///
    /// # Errors
    /// If a page of another site may have caused the request.
    pub fn check(&self, request: Head<'_>) -> Result<(), Refusal> {
        if !is_browser(request.headers) {
            return Ok(());
        }

        let target = Target::of(request);
        let is_own_name = self.tls || self.names.means_this_host(&target.host);
        if let Visitors::Forwarded { port } = self.visitors
            && is_forwarded(request, &target, port, is_own_name)
        {
            return Ok(());
        }

        if !is_own_name {
            return Err(Refusal::Host(target.host));
        }
        if self.is_link(request) || self.admits_page(request.headers, &target.host) {
            Ok(())
        } else {
            Err(Refusal::OtherSite)
        }
    }

    /// Whether the request opens a whole tab, which the page with the link cannot read.
    fn is_link(&self, request: Head<'_>) -> bool {
        let opens_tab = request
            .headers
            .get(DESTINATION)
            .is_some_and(|destination| destination == "document");
        self.visitors == Visitors::Links && opens_tab && request.method.is_safe()
    }

    /// Whether the request comes from a page of this host, from an admitted page, or from no page.
    fn admits_page(&self, headers: &HeaderMap, host: &str) -> bool {
        let origin = headers.get(ORIGIN);
        let site = headers.get(SITE).map(HeaderValue::as_bytes);
        let is_own_site = match site {
            Some(b"same-origin" | b"none") => true,
            Some(b"same-site") => origin.is_none() || is_loopback(host),
            Some(_) => false,
            None => origin.is_none(),
        };

        let is_shared = self
            .shared_with
            .is_some_and(|shared| shared == "*" || Some(shared) == origin);
        let page = origin.or_else(|| headers.get(REFERER)).and_then(host_of);
        let is_own_page =
            page.is_some_and(|page| page == host || is_loopback(&page) || self.names.lists(&page));
        is_own_site || is_shared || is_own_page
    }
}

/// The host and the port that a request names.
struct Target {
    /// Empty if it names none.
    host: String,
    port: u16,
}

impl Target {
    fn of(request: Head<'_>) -> Target {
        let header = || {
            let value = request.headers.get(HOST)?;
            Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let named = request.uri.authority().map(ToString::to_string);
        let named = named.or_else(header).unwrap_or_default();

        let authority = named.parse::<Authority>().ok();
        let authority = authority.as_ref();
        Target {
            host: normalized(authority.map_or(named.as_str(), Authority::host)),
            port: authority.and_then(Authority::port_u16).unwrap_or(80),
        }
    }
}

/// Whether a request with the headers of a browser has a mark that no browser gives a request to
/// `port`, whatever a page tells it. A proxy has then passed it on.
fn is_forwarded(request: Head<'_>, target: &Target, port: u16, is_own_name: bool) -> bool {
    let headers = request.headers;
    let is_upgrade = headers.contains_key(UPGRADE);

    // Without TLS, a browser speaks HTTP/1.1, keeps its connections, and begins with `Host`.
    let lacks_keep_alive = match headers.get(CONNECTION) {
        Some(connection) => contains(connection, "close"),
        None => {
            let encodings = headers.get(ACCEPT_ENCODING);
            headers.contains_key(ACCEPT_LANGUAGE)
                && encodings.is_some_and(|encodings| contains(encodings, "gzip"))
        }
    };
    let has_other_order = is_upgrade && headers.keys().next() != Some(&HOST);
    let is_other_client = request.version != Version::HTTP_11
        || lacks_keep_alive
        || has_other_order
        || headers.contains_key(VIA)
        || target.port != port;

    // A page can set these only in requests to its own site, which includes a rebound name.
    let names_visitor = headers.keys().any(|name| {
        name == FORWARDED || name == "x-real-ip" || name.as_str().starts_with("x-forwarded-")
    });

    // A browser sends Fetch Metadata to loopback, but not to a site without TLS.
    let was_for_other_site =
        is_loopback(&target.host) && !is_upgrade && !headers.contains_key(SITE);

    is_other_client || (names_visitor && is_own_name) || was_for_other_site
}

fn contains(value: &HeaderValue, word: &str) -> bool {
    let mut parts = value.as_bytes().windows(word.len());
    parts.any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

fn host_of(url: &HeaderValue) -> Option<String> {
    Uri::try_from(url.as_bytes()).ok()?.host().map(normalized)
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

#[cfg(test)]
mod tests {
    use super::*;

    const UPSTREAM: Visitors = Visitors::Forwarded { port: 9000 };
    const ALL: [Visitors; 3] = [Visitors::None, Visitors::Links, UPSTREAM];
    /// What every request of a browser has.
    const BROWSER: &str = "connection: keep-alive|user-agent: Mozilla/5.0|accept-language: en|\
                           accept-encoding: gzip";
    const FORM: &str = "origin: https://evil.example|sec-fetch-site: cross-site";

    /// `head` is a method and headers, separated by `|`.
    fn request(head: &str) -> Request<()> {
        let mut lines = head.split('|');
        let mut request = http::Request::builder().method(lines.next().unwrap());
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            request = request.header(name, value);
        }
        request.body(()).unwrap()
    }

    fn guard(names: &HostNames, visitors: Visitors) -> Guard<'_> {
        Guard {
            names,
            visitors,
            shared_with: None,
            tls: false,
        }
    }

    fn passes(visitors: Visitors, head: &str) -> bool {
        let names = ["box.example.com", "*.consul"].map(str::to_owned);
        let names = HostNames::new(names.into_iter());
        guard(&names, visitors)
            .check((&request(head)).into())
            .is_ok()
    }

    #[test]
    fn only_a_browser_is_refused_for_a_host_that_a_web_site_could_have() {
        for (host, is_own) in [
            ("127.0.0.1", true),
            ("[::1]", true),
            ("LOCALHOST.", true),
            ("consul", true),
            ("registry.internal", true),
            ("box.example.com", true),
            ("web.service.consul", true),
            ("evil.example.com", false),
            ("127.0.0.1.evil.example", false),
            ("localhost.evil.example", false),
            ("x.notconsul", false),
        ] {
            for visitors in ALL {
                let head = format!("GET|host: {host}:9000");
                let passes = |more: &str| passes(visitors, &format!("{head}|{more}"));

                assert_eq!(passes(BROWSER), is_own, "{host}");
                assert_eq!(
                    passes("user-agent: x|accept-language: en"),
                    is_own,
                    "{host}"
                );
                assert!(passes("user-agent: curl/8"));
                assert!(passes("user-agent: Mozilla/5.0 (Linux) PowerShell/7.4"));
                assert!(passes("accept-language: *|sec-fetch-mode: cors"));
            }
        }
    }

    #[test]
    fn only_pages_of_this_host_send_requests() {
        for (page, is_admitted) in [
            ("sec-fetch-site: none", true),
            ("sec-fetch-site: same-origin", true),
            (
                "sec-fetch-site: cross-site|origin: http://localhost:3000",
                true,
            ),
            (
                "sec-fetch-site: cross-site|referer: http://localhost:3000/a",
                true,
            ),
            (
                "sec-fetch-site: cross-site|origin: https://box.example.com",
                true,
            ),
            ("sec-fetch-site: cross-site", false),
            ("sec-fetch-site: cross-site|origin: null", false),
            ("origin: https://evil.example|upgrade: websocket", false),
            (FORM, false),
        ] {
            for (visitors, method) in ALL.into_iter().flat_map(|it| [(it, "GET"), (it, "POST")]) {
                let head = format!("{method}|host: 127.0.0.1:9000|{BROWSER}|{page}");
                assert_eq!(passes(visitors, &head), is_admitted, "{visitors:?} {head}");
            }
        }
    }

    #[test]
    fn a_link_opens_only_a_port_with_pages() {
        let link = "host: 127.0.0.1:9000|sec-fetch-site: cross-site|sec-fetch-dest: document";
        let passing = ALL.map(|visitors| passes(visitors, &format!("GET|{link}")));
        assert_eq!(passing, [false, true, false]);
        assert!(!passes(Visitors::Links, &format!("POST|{link}")));
    }

    #[test]
    fn a_proxy_passes_the_headers_of_its_visitors_to_an_upstream() {
        for proxied in [
            format!("host: 127.0.0.1:9000|connection: close|{FORM}"),
            format!("host: 127.0.0.1:9000|accept-language: en|accept-encoding: gzip|{FORM}"),
            format!("host: 127.0.0.1:9000|x-forwarded-for: 192.0.2.1|{BROWSER}|{FORM}"),
            format!("host: shop.example|{BROWSER}|{FORM}"),
            format!("host: 127.0.0.1:9000|{BROWSER}|origin: http://shop.example"),
            format!("upgrade: websocket|host: 127.0.0.1:9000|{FORM}"),
        ] {
            let head = format!("POST|{proxied}");
            let passing = ALL.map(|visitors| passes(visitors, &head));
            assert_eq!(passing, [false, false, true], "{head}");
        }

        let rebound = format!("GET|host: evil.example:9000|x-forwarded-for: 192.0.2.1|{BROWSER}");
        assert!(!passes(UPSTREAM, &rebound));
    }

    #[test]
    fn a_certificate_proves_the_name_and_a_header_admits_a_page() {
        let names = HostNames::default();
        let plain = guard(&names, Visitors::Links);
        let named = request(&format!("GET|host: consul.example.com|{BROWSER}"));
        assert!(plain.check((&named).into()).is_err());
        assert!(Guard { tls: true, ..plain }.check((&named).into()).is_ok());

        let form = request(&format!("PUT|host: 127.0.0.1|{FORM}"));
        for (value, is_admitted) in [
            ("*", true),
            ("https://evil.example", true),
            ("https://other.example", false),
        ] {
            let value = HeaderValue::from_static(value);
            let shared_with = Some(&value);
            let checked = Guard {
                shared_with,
                ..plain
            }
            .check((&form).into());
            assert_eq!(checked.is_ok(), is_admitted, "{value:?}");
        }
    }
}
