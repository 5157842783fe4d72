//! Takes one request from outside: finds its client and its route, and rewrites it for the service.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use callboard::call::route::SourceAddress;
use callboard::internal::route::{Spelling, Visitor};
use http::header::HOST;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Uri};

use super::concealment;
use super::forwarded::{self, Origin};
use super::path::{self, AmbiguousPath};
use super::plan::Destination;
use super::refusal::Refusal;
use super::requested_host::RequestedHost;
use super::routes::is_acme_challenge;
use super::rules::{EdgePort, PortRules, Route};
use crate::clients::outside::OutsideConnection;
use crate::clients::request_body::RequestBody;
use crate::clients::usage::RequestSlot;
use crate::forward::headers;
use crate::forward::target;
use crate::upstreams::upstream::WorkerUpstream;

/// The path at which the edge tells a load balancer whether it is ready, for every host.
const READY_PATH: &str = "/.well-known/callboard/ready";

/// What the edge keeps of a request until its response.
pub(crate) struct Admitted {
    pub(crate) route: Arc<Route>,
    /// Counts it for its client.
    pub(crate) slot: RequestSlot,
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
        let admitted = self.admit_by(&rules, request, connection, client);
        admitted.inspect_err(|refusal| rules.refusals.add(refusal))
    }

    fn admit_by(
        &self,
        rules: &PortRules,
        request: &mut Request<RequestBody>,
        connection: &OutsideConnection,
        client: IpAddr,
    ) -> Result<(Arc<WorkerUpstream>, Admitted), Refusal> {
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

        if let Some(acme) = &rules.acme
            && let Some(proof) = acme.key_authorization(&host.name, &path.text, || {
                rules.routes.is_for_challenges(&host.name, &path.text)
            })
        {
            return Err(Refusal::Challenge(proof));
        }

        let route = rules.routes.find(&host.name, &path.text);
        if is_health_check(&host, &path.text, route.is_some()) {
            let lacks_certificate = rules.acme.as_ref().is_some_and(|it| it.is_useless());
            return Err(Refusal::HealthCheck { lacks_certificate });
        }
        let Some(route) = route else {
            return Err(Refusal::NoRoute(host.name));
        };
        // All workers read the route, so it is written only once.
        if !route.is_used.load(Relaxed) {
            route.is_used.store(true, Relaxed);
        }

        let takes_route = |path: &str| {
            rules
                .routes
                .find(&host.name, path)
                .is_some_and(|it| Arc::ptr_eq(it, route))
        };
        // Otherwise `/admin%2Fx` would pass by the route for `/admin`.
        if !path.lenient.as_deref().is_none_or(takes_route) {
            return Err(AmbiguousPath.into());
        }

        // Plain HTTP is redirected, except for an ACME challenge: it may precede any certificate.
        let spelled = request.uri().path();
        let query = request.uri().query();
        let is_secure = forwarded::is_secure(connection, request.headers());
        if let Some(https_port) = route.https_port
            && !is_secure
            && !is_acme_challenge(&path.text)
        {
            let target = with_query(spelled, query);
            return Err(host.redirect_to_https(connection, https_port, &target));
        }

        let normal_rest = route.rest_of(&path.text);
        let keeps_spelling = spelled != path.text && takes_route(spelled);
        let spelled_rest = keeps_spelling.then(|| route.rest_of(spelled));
        let upstream = match &route.to {
            Destination::Service(upstream) => Arc::clone(&upstream[self.worker]),
            Destination::Redirect(to) => {
                return Err(host.redirect(
                    to,
                    is_secure,
                    spelled_rest.unwrap_or(normal_rest),
                    query,
                ));
            }
        };

        // The rules and the intentions of the service decide by the normal form too.
        if normal_rest != spelled {
            let path = if normal_rest.is_empty() {
                "/"
            } else {
                normal_rest
            };
            let normal = with_target(request.uri(), &with_query(path, query))?;
            if let Some(spelling) = spelled_rest.and_then(|rest| Spelling::new(&normal, rest))
                && route.holds_without_host(&spelling, takes_route)
            {
                request.extensions_mut().insert(spelling);
            }
            *request.uri_mut() = normal;
        }

        rewrite_headers(request.headers_mut(), connection, client, host, route);
        let body = request.body_mut();
        body.filter_trailers(concealment::clean_request_trailers);
        request.extensions_mut().insert(SourceAddress(client));
        request.extensions_mut().insert(Visitor);

        let route = Arc::clone(route);
        Ok((upstream, Admitted { route, slot }))
    }
}

impl Route {
    /// Returns a path that takes this route, without the part that the route removes.
    fn rest_of<'a>(&self, path: &'a str) -> &'a str {
        let prefix = self.stripped.as_deref().unwrap_or_default();
        path::after(prefix, path).unwrap_or(path)
    }

    /// Returns whether a path still takes this route if the service reads its first segment as a
    /// host. Otherwise `//x/admin` would pass by the route for `/admin`.
    fn holds_without_host(&self, spelling: &Spelling, takes_route: impl Fn(&str) -> bool) -> bool {
        let Some(target) = spelling.without_host() else {
            return true;
        };

        let prefix = self.stripped.as_deref().unwrap_or_default();
        let whole = format!("{prefix}{}", target.path());
        path::normalize(&whole).is_ok_and(|path| {
            takes_route(&path.text) && path.lenient.as_deref().is_none_or(&takes_route)
        })
    }
}

/// By default, a load balancer asks for `/` at the address of the edge, and not at one of its names.
fn is_health_check(host: &RequestedHost, path: &str, has_route: bool) -> bool {
    let is_usual_path = matches!(path, "/" | "/ready" | "/health" | "/healthz");
    path == READY_PATH || (!has_route && is_usual_path && host.is_address())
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
    headers.insert(&headers::FROM_EDGE, HeaderValue::from_static("1"));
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
