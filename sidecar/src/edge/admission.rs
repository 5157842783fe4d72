//! Takes one request from outside: finds its client and its route, and rewrites it for the service.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use callboard::route::SourceAddress;
use http::header::HOST;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Uri};

use super::concealment;
use super::forwarded::{self, Origin};
use super::path::{self, AmbiguousPath};
use super::refusal::Refusal;
use super::routes::is_acme_challenge;
use super::rules::{EdgePort, Route};
use crate::clients::outside::OutsideConnection;
use crate::clients::request_body::RequestBody;
use crate::clients::usage::RequestSlot;
use crate::config::is_host_name;
use crate::forward::headers;
use crate::forward::target::{self, InvalidTarget};
use crate::upstreams::upstream::WorkerUpstream;

/// What the edge keeps of a request until its response.
pub(crate) struct Admitted {
    pub(crate) route: Arc<Route>,
    /// Counts it for its client.
    pub(crate) slot: RequestSlot,
}

/// The host that a request asks for.
struct RequestedHost {
    /// As the client has written it, with its port.
    text: HeaderValue,
    /// In lower case, without the port and without a dot at the end.
    name: String,
    port: Option<u16>,
}

impl EdgePort {
    /// Returns the address of the client, if a trusted proxy has sent the request for it.
    pub(crate) fn client_behind_proxy(
        &self,
        connection: &OutsideConnection,
        headers: &HeaderMap,
    ) -> Option<IpAddr> {
        connection.is_proxy().then(|| {
            forwarded::client_behind(connection.peer(), headers, &self.rules().trusted_proxies)
        })
    }

    /// Decides about a request of `client`, and prepares it for its service, which it returns.
    pub(crate) fn admit(
        &self,
        request: &mut Request<RequestBody>,
        connection: &OutsideConnection,
        client: IpAddr,
    ) -> Result<(Arc<WorkerUpstream>, Admitted), Refusal> {
        let rules = self.rules();
        // The connection of a trusted proxy has no slot, so each request counts for its own client.
        let usage = match &connection.slot {
            Some(slot) => Arc::clone(slot.usage()),
            None => self.clients.usage_of(client),
        };
        let slot = usage.begin_request(rules.client_requests_max)?;

        if request.method() == Method::CONNECT {
            return Err(Refusal::Connect);
        }
        target::check(request)?;
        let host = RequestedHost::of(request, connection)?;
        let path = path::normalize(request.uri().path())?;

        let Some(route) = rules.routes.find(&host.name, &path.text) else {
            return Err(Refusal::NoRoute(host.name));
        };
        // Otherwise `/admin%2Fx` would pass by the route for `/admin`.
        if let Some(lenient) = &path.lenient {
            let lenient_route = rules.routes.find(&host.name, lenient);
            if !lenient_route.is_some_and(|other| Arc::ptr_eq(other, route)) {
                return Err(AmbiguousPath.into());
            }
        }

        // Plain HTTP is redirected, except for an ACME challenge: it may precede any certificate.
        let query = request.uri().query();
        if let Some(https_port) = route.https_port
            && !forwarded::is_secure(connection, request.headers())
            && !is_acme_challenge(&path.text)
        {
            let target = with_query(&path.text, query);
            return Err(host.redirect(connection, https_port, &target));
        }

        // The service gets the normalized path, so that it sees what the route was chosen by.
        let forwarded_path = match &route.stripped {
            Some(prefix) => path::after(prefix, &path.text).filter(|rest| !rest.is_empty()),
            None => Some(&*path.text),
        };
        let forwarded_path = forwarded_path.unwrap_or("/");
        if forwarded_path != request.uri().path() {
            *request.uri_mut() = with_target(request.uri(), &with_query(forwarded_path, query))?;
        }

        rewrite_headers(request.headers_mut(), connection, client, host, route);
        let body = request.body_mut();
        body.filter_trailers(concealment::clean_request_trailers);
        request.extensions_mut().insert(SourceAddress(client));

        let upstream = Arc::clone(&route.upstream[self.worker]);
        let route = Arc::clone(route);
        Ok((upstream, Admitted { route, slot }))
    }
}

/// Removes the headers that a client may not set, and adds those of the edge and of the route.
fn rewrite_headers(
    headers: &mut HeaderMap,
    connection: &OutsideConnection,
    client: IpAddr,
    host: RequestedHost,
    route: &Route,
) {
    // This comes first. Otherwise `Connection: x-real-ip` would remove what is set below.
    headers::remove_named_by_connection(headers);
    concealment::clean_request(headers, connection.is_proxy());

    // Without it the SDK would send the address of the instance, which redirects then show.
    headers.entry(HOST).or_insert_with(|| host.text.clone());
    let origin = Origin {
        connection,
        client,
        host: host.text,
        port: host.port,
        stripped: route.stripped.as_deref(),
    };
    forwarded::set(headers, origin);
    route.request_headers.apply(headers);
}

fn with_query<'a>(path: &'a str, query: Option<&str>) -> Cow<'a, str> {
    match query {
        Some(query) => format!("{path}?{query}").into(),
        None => path.into(),
    }
}

/// Replaces the path and the query. This fails only if new escapes have made them too long.
fn with_target(uri: &Uri, target: &str) -> Result<Uri, AmbiguousPath> {
    let mut parts = uri.clone().into_parts();
    let target = PathAndQuery::try_from(target).map_err(|_too_long| AmbiguousPath)?;
    parts.path_and_query = Some(target);
    Uri::from_parts(parts).map_err(|_invalid| AmbiguousPath)
}

impl RequestedHost {
    /// The authority of the target overrides `Host`, here as for the instance. A request of
    /// HTTP/1.0 may have neither, and then asks for the address of the edge.
    fn of(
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

    /// Sends the client to the same target with HTTPS, which the edge serves at `https_port`.
    fn redirect(&self, connection: &OutsideConnection, https_port: u16, target: &str) -> Refusal {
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
        HeaderValue::try_from(location).map_or(AmbiguousPath.into(), Refusal::Redirect)
    }
}
