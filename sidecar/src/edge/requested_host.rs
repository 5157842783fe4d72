//! The host that a request asks for, and the redirects that are built from it. Pure.

use std::net::IpAddr;

use http::header::HOST;
use http::{HeaderValue, Request};

use super::path::AmbiguousPath;
use super::refusal::Refusal;
use crate::clients::outside::OutsideConnection;
use crate::clients::request_body::RequestBody;
use crate::config::{RedirectTarget, is_host_name};
use crate::forward::target::InvalidTarget;

/// The host that a request asks for.
pub(super) struct RequestedHost {
    /// As the client has written it, with its port.
    pub(super) text: HeaderValue,
    /// In lower case, without the port and without a dot at the end.
    pub(super) name: String,
    pub(super) port: Option<u16>,
}

impl RequestedHost {
    /// The authority of the target overrides `Host`, here as for the instance. A request of
    /// HTTP/1.0 may have neither, and then asks for the address of the edge.
    pub(super) fn of(
        request: &Request<RequestBody>,
        connection: &OutsideConnection,
    ) -> Result<RequestedHost, InvalidTarget> {
        let text = match (request.uri().authority(), request.headers().get(HOST)) {
            (Some(authority), _) => HeaderValue::from_str(authority.as_str()).ok(),
            (None, Some(host)) => Some(host.clone()),
            (None, None) => HeaderValue::try_from(connection.ends.destination.to_string()).ok(),
        };
        text.and_then(RequestedHost::parse)
            .ok_or(InvalidTarget::MalformedHost)
    }

    fn parse(text: HeaderValue) -> Option<RequestedHost> {
        let whole = text.to_str().ok()?;
        let (name, port) = match whole.rsplit_once(':') {
            Some((name, "")) => (name, None),
            // An address of IPv6 has colons of its own.
            Some((name, port)) if !port.ends_with(']') => (name, Some(port.parse().ok()?)),
            _ => (whole, None),
        };

        // A wildcard must not take `other.test;.example.com`, which applications put into links.
        let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        (!name.is_empty() && is_host_name(&name)).then_some(RequestedHost { text, name, port })
    }

    pub(super) fn is_address(&self) -> bool {
        self.name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    }

    /// Sends the client where a route says. `rest` follows the path of that route.
    pub(super) fn redirect(
        &self,
        to: &RedirectTarget,
        is_secure: bool,
        rest: &str,
        query: Option<&str>,
    ) -> Refusal {
        let own_scheme = if is_secure { "https" } else { "http" };
        let scheme = to.scheme.as_ref().map_or(own_scheme, |it| it.as_str());
        let name = to.authority.as_ref().map_or(&*self.name, |it| it.host());

        // A whole URL has the port of its scheme. Any other target is at this port of the edge.
        let named_port = to.authority.as_ref().and_then(|it| it.port_u16());
        let port = named_port.or(self.port.filter(|_| to.scheme.is_none()));
        let port = port.map_or(String::new(), |port| format!(":{port}"));

        let path = if rest.starts_with('/') {
            format!("{}{rest}", to.path.trim_end_matches('/'))
        } else {
            to.path.clone()
        };
        let query = query.map_or(String::new(), |query| format!("?{query}"));

        let location = format!("{scheme}://{name}{port}{path}{query}");
        HeaderValue::from_bytes(location.as_bytes()).map_or(AmbiguousPath.into(), Refusal::Redirect)
    }

    /// Sends the client to the same target with HTTPS, which the edge serves at `https_port`.
    pub(super) fn redirect_to_https(
        &self,
        connection: &OutsideConnection,
        https_port: u16,
        target: &str,
    ) -> Refusal {
        // In a container, the client knows other ports than the edge has bound.
        let local_port = connection.ends.destination.port();
        let port = match self.port {
            port if local_port == https_port => port.unwrap_or(443),
            None if local_port != 80 => 443,
            _ => https_port,
        };

        let name = &self.name;
        // `OPTIONS *` has no path.
        let target = if target.starts_with('/') { target } else { "" };
        let location = match port {
            443 => format!("https://{name}{target}"),
            port => format!("https://{name}:{port}{target}"),
        };
        HeaderValue::from_bytes(location.as_bytes()).map_or(AmbiguousPath.into(), Refusal::Redirect)
    }
}
