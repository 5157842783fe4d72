//! Applies the guard against web pages to the local ports of a sidecar.
//!
//! A request at such a port goes on with the sidecar's identity, so a page of another site must not
//! send one through the browser of a user of this host.

use callboard_proto::browser::{Guard, HostNames, Refusal, Visitors};
use http::{HeaderName, HeaderValue, Request, Version};

use crate::config::Config;

/// A request head that is longer than this need not arrive in one piece.
const PIECE_MAX: usize = 16 * 1024;
/// More headers than a browser sends to another site.
const HEADERS_MAX: usize = 100;

/// The settings of the guard.
#[derive(Debug, Default)]
pub(crate) struct BrowserGuard {
    names: HostNames,
    /// Whether a proxy or back end may pass on the headers of its visitors.
    admits_proxies: bool,
}

impl BrowserGuard {
    pub(crate) fn new(config: &Config) -> BrowserGuard {
        let outbound = config.outbound.iter();
        let services = outbound.map(|outbound| format!("*.{}", outbound.domain));
        BrowserGuard {
            names: HostNames::new(config.allowed_hosts.iter().cloned().chain(services)),
            admits_proxies: !config.is_beside_browser,
        }
    }

    /// Checks a request that has arrived at `port`, and would be forwarded.
    #[inline]
    pub(crate) fn check_call<B>(&self, request: &Request<B>, port: u16) -> Result<(), Refusal> {
        let visitors = if self.admits_proxies {
            Visitors::Forwarded { port }
        } else {
            Visitors::None
        };
        self.guard(visitors).check(request.into())
    }

    /// Checks a request to the admin port, which has a page.
    pub(crate) fn check_admin<B>(&self, request: &Request<B>) -> Result<(), Refusal> {
        self.guard(Visitors::Links).check(request.into())
    }

    /// Checks the first bytes of a raw connection, because a page can send HTTP to any port.
    pub(crate) fn check_bytes(&self, bytes: &[u8], port: u16) -> Result<(), Refusal> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        match head.parse(bytes) {
            Ok(httparse::Status::Complete(_)) => self.check_call(&to_request(&head), port),
            // A page can hide the headers behind a very long address.
            Ok(httparse::Status::Partial) if head.method.is_some() && bytes.len() >= PIECE_MAX => {
                let is_http = matches!(head.method, Some("GET" | "HEAD" | "POST"))
                    && bytes
                        .split(|byte| *byte == b' ')
                        .nth(1)
                        .is_some_and(is_path);
                if is_http {
                    Err(Refusal::OtherSite)
                } else {
                    Ok(())
                }
            }
            Ok(httparse::Status::Partial) | Err(_) => Ok(()),
        }
    }

    fn guard(&self, visitors: Visitors) -> Guard<'_> {
        Guard {
            names: &self.names,
            visitors,
            shared_with: None,
            tls: false,
        }
    }
}

/// The text for a refused browser.
pub(crate) fn explain(refusal: &Refusal) -> String {
    format!("{refusal}; if it is meant, name the site with --allowed-host")
}

fn is_path(target: &[u8]) -> bool {
    target.starts_with(b"/")
}

/// Keeps what the guard looks at.
fn to_request(head: &httparse::Request<'_, '_>) -> Request<()> {
    let mut request = Request::new(());
    if head.version == Some(0) {
        *request.version_mut() = Version::HTTP_10;
    }
    for header in &*head.headers {
        if let Ok(name) = HeaderName::try_from(header.name)
            && let Ok(value) = HeaderValue::from_bytes(header.value)
        {
            request.headers_mut().append(name, value);
        }
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_request_of_a_foreign_page_stops_a_raw_connection() {
        let form = "POST / HTTP/1.1\r\nHost: 127.0.0.1:6379\r\nOrigin: https://evil.example\r\n\
                    Sec-Fetch-Site: cross-site\r\n\r\nFLUSHALL\r\n";
        let padded = format!("POST /{}", "a".repeat(PIECE_MAX));
        let long_command = format!("GET {}", "a".repeat(PIECE_MAX));

        for (bytes, passes) in [
            (form, false),
            (&padded, false),
            (&long_command, true),
            ("GET /a HTTP/1.1\r\nHost: db.example.com\r\n\r\n", true),
            ("GET key\r\n", true),
            ("*1\r\n$4\r\nPING\r\n", true),
            ("", true),
        ] {
            let checked = BrowserGuard::default().check_bytes(bytes.as_bytes(), 6379);
            assert_eq!(checked.is_ok(), passes, "{bytes:.40}");
        }
    }
}
