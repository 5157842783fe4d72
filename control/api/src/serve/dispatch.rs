//! Routes a request to its handler.
//!
//! Decodes the path, finds the route, parses the query, runs the handler with a [`Call`], and
//! records the response in the metrics.

use std::borrow::Cow;
use std::net::IpAddr;
use std::time::Instant;

use bytes::Bytes;
use callboard_cluster::acl::Secret;
use callboard_proto::acl::rows::ANONYMOUS_SECRET;
use callboard_proto::api::meta::{NO_LEADER, TOKEN};
use callboard_proto::api::query::Params;
use callboard_proto::browser::{Guard, Visitors};
use futures_util::future::BoxFuture;
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, AUTHORIZATION, CACHE_CONTROL, CONNECTION};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;

use crate::Api;
use crate::guard::limits::Rejection;
use crate::guard::tenancy;
use crate::placement::translate;
use crate::read::change_stream;
use crate::request::body::RequestBody;
use crate::request::call::{Call, FromAgent, FromLink};
use crate::response::reply::{self, Failure, Response};
use crate::route::Mark;
use crate::serve::absent;
use crate::serve::audited::AuditedRequest;
use crate::serve::route_table::{self, Entry};
use crate::serve::run::run;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The longest unread request body, in bytes, that is read to keep the connection usable.
const LEFT_MAX: u64 = 256 * 1024;

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    /// Its address; `None` for a Unix socket.
    pub(crate) address: Option<IpAddr>,
    /// Whether the connection uses TLS.
    pub(crate) tls: bool,
}

impl Peer {
    /// This process or another node. Limits and checks by client address do not apply to them.
    pub(crate) const INTERNAL: Peer = Peer {
        address: None,
        tls: false,
    };
}

/// Responds to an HTTP request, and does what all routes have in common: the audit log, the unread
/// rest of the body, the configured headers, compression, the bound on unread responses and the metrics.
pub(crate) async fn handle(api: &Api, request: Request<Incoming>, peer: Peer) -> Response {
    let started = Instant::now();
    let accepts_gzip = crate::response::gzip::accepts(request.headers());
    let (parts, body) = request.into_parts();
    let writes = is_write(&parts.method);
    let mut body = RequestBody::of(body, &parts);

    // Boxed, so that the future of a request stays small while the audit log is off.
    let mut audited = api.audit_log.as_ref().map(|log| {
        let token = token(&parts.headers);
        Box::new(AuditedRequest::begin(api, log, &parts, peer.address, token))
    });
    let (route, mut response) =
        answer(api, parts, &mut body, peer, started, audited.as_deref_mut()).await;
    if let Some(mut audited) = audited {
        audited.responded(&response);
        Box::pin(audited.finish()).await;
    }

    // A connection can be reused only after the rest of the body has been read. That is not worth it
    // for a long rest, or after a body that was too large or too slow.
    let body_failed = matches!(
        response.status(),
        StatusCode::PAYLOAD_TOO_LARGE | StatusCode::REQUEST_TIMEOUT
    );
    let has_long_rest = body
        .as_ref()
        .is_some_and(|body| body.is_longer_than(LEFT_MAX));
    if body_failed || has_long_rest {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(body) = body {
        body.discard();
    }

    for (name, value) in &api.limits.load().response_headers {
        response.headers_mut().insert(name.clone(), value.clone());
    }
    if accepts_gzip {
        response = api.zipped.compress_response(response, &api.unread).await;
    }
    let response = response.map(|body| body.bounded(&api.unread));
    api.telemetry
        .record_response(route, writes, started, response)
}

/// Responds to a GET request of this process itself, which needs no port and no certificate.
///
/// # Errors
/// If the target or the token cannot be part of a request.
pub fn read_locally<'a>(
    api: &'a Api,
    target: &'a str,
    token: Option<&'a Secret>,
) -> BoxFuture<'a, http::Result<http::Response<Bytes>>> {
    Box::pin(async move {
        let token: &str = token.map_or("", |token| token.reveal());
        let (parts, ()) = Request::get(target)
            .header(TOKEN, token.as_bytes())
            .body(())?
            .into_parts();

        let peer = Peer::INTERNAL;
        let (_, response) = answer(api, parts, &mut None, peer, Instant::now(), None).await;

        let (head, body) = response.into_parts();
        match body.collect().await {
            Ok(body) => Ok(http::Response::from_parts(head, body.to_bytes())),
            Err(error) => http::Response::builder()
                .status(StatusCode::INTERNAL_SERVER_ERROR)
                .body(error.to_string().into()),
        }
    })
}

/// Finds the route of a request and runs it. Returns the index of the route for the metrics, and
/// the response. What the handler has not read of the body is left in `body`.
async fn answer(
    api: &Api,
    parts: Parts,
    body: &mut Option<RequestBody>,
    peer: Peer,
    started: Instant,
    audited: Option<&mut AuditedRequest<'_>>,
) -> (Option<usize>, Response) {
    let header_token = if api.acl.is_enabled() {
        token(&parts.headers)
    } else {
        None
    };
    if let Err(failure) = admit(api, &parts, peer, header_token.as_ref()) {
        return (None, with_common_headers(api, failure.into_response()));
    }

    // Headers and path refer to the connection's read buffer, which a blocked read must not keep in
    // memory. So everything that is needed is copied first.
    let accepted = parts.headers.get(http::header::ACCEPT);
    let accept_text = accepted.is_some_and(|accepted| accepted == "text/plain");
    let accept_changes = accepted.is_some_and(change_stream::is_accepted);
    let is_go_client = is_go_client(&parts.headers);
    let cache_control = parts.headers.get(CACHE_CONTROL).cloned();
    let from = forwarded_for(&parts.headers).or(peer.address);
    let target = parts.uri.path_and_query().map_or("", PathAndQuery::as_str);
    let target = target.to_owned();
    let method = parts.method;
    drop((parts.headers, parts.uri));

    let (raw_path, query) = target.split_once('?').unwrap_or((&target, ""));
    let Some(path) = &decode_path(api, raw_path) else {
        let text = "Invalid URL path: it must be printable UTF-8 after decoding";
        let response = reply::text(StatusCode::BAD_REQUEST, text);
        return (None, with_common_headers(api, response));
    };
    let found = route_table::find(path);
    if let Some(location) = redirect_location(raw_path, query, found.is_some()) {
        return (None, reply::redirect(&location));
    }
    let Some((entry, rest)) = found else {
        return (None, unknown(api, path, &method));
    };

    let finish = |response| (Some(entry.index), with_common_headers(api, response));
    if let Err((status, text)) = apply_limits(api, entry, path, &method, peer, started) {
        return finish(reply::text(status, text));
    }
    if method == Method::OPTIONS {
        return finish(reply::options(entry.allowed.clone()));
    }
    let Some(route) = entry.route(&method) else {
        let allowed = entry.allowed.clone();
        return finish(Failure::Method { method, allowed }.into_response());
    };

    let params = match params(query) {
        Ok(params) => params,
        Err(failure) => return finish(failure.into_response()),
    };
    let token = match params.filled("token") {
        Some(text) if api.acl.is_enabled() => Some(Secret::new(text)),
        _ => header_token,
    };
    let from_agent = parts.extensions.get::<FromAgent>();
    let mut call = Call {
        route: entry.path,
        rest,
        params,
        query,
        accept_text,
        is_go_client,
        accept_changes,
        cache_control,
        from,
        body: body.take(),
        agent: from_agent.map(|FromAgent(node)| node.clone()),
        link: parts.extensions.get::<FromLink>().copied(),
        ..Call::bare(api, token)
    };

    let result = run(&mut call, entry.routes, route, &target).await;
    // `handle` must know what is left unread, to decide whether the connection can be reused.
    *body = call.body.take();
    if let Some(audited) = audited {
        audited.name_from(&call.received);
    }
    finish(match result {
        Ok(response) => translate::addresses(&call, route, response),
        Err(failure) => failure.into_response(),
    })
}

/// Refuses a request that the configuration blocks, and counts the others against the rate limits.
fn apply_limits(
    api: &Api,
    entry: &Entry,
    path: &str,
    method: &Method,
    peer: Peer,
    now: Instant,
) -> Result<(), Rejection> {
    let limits = api.limits.load();
    let writes = is_write(method);
    limits.admits(path, writes, peer.address)?;

    if entry.routes[0].is(Mark::Unlimited) {
        return Ok(());
    }
    limits.count(path, writes, now)
}

fn is_go_client(headers: &HeaderMap) -> bool {
    let prefix = crate::request::call::GO_CLIENT.as_bytes();
    let user_agent = headers.get(http::header::USER_AGENT);
    user_agent.is_some_and(|name| name.as_bytes().starts_with(prefix))
}

/// Returns where a request is redirected, if its path is not in the clean form of a route.
fn redirect_location(path: &str, query: &str, has_route: bool) -> Option<String> {
    // As in Go's router, `/v1/kv` leads to `/v1/kv/`.
    let with_slash = (!has_route && path.starts_with("/v1/")).then(|| format!("{path}/"));
    let clean = clean_path(path).or(with_slash.filter(|path| route_table::find(path).is_some()))?;

    if query.is_empty() {
        return Some(clean);
    }
    Some(format!("{clean}?{query}"))
}

/// The path without escapes; `None` if it is not printable text.
fn decode_path<'a>(api: &Api, raw: &'a str) -> Option<Cow<'a, str>> {
    if raw
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'%')
    {
        return Some(Cow::Borrowed(raw));
    }
    let path = percent_decode_str(raw).decode_utf8().ok()?;
    (!path.chars().any(char::is_control) || api.limits.load().unprintable_paths).then_some(path)
}

fn params(query: &str) -> Result<Params<'_>, Failure> {
    if query.is_empty() {
        return Ok(Params::default());
    }
    let params = Params::parse(query)?;
    tenancy::check_params(&params)?;
    Ok(params)
}

/// Refuses requests that their headers rule out on every path.
fn admit(api: &Api, parts: &Parts, peer: Peer, token: Option<&Secret>) -> Result<(), Failure> {
    // A web page can make a browser send requests, but it knows no secret. Without access control
    // any text passes as a token.
    let has_secret = token
        .is_some_and(|token| api.acl.settings().enabled && &**token.reveal() != ANONYMOUS_SECRET);
    if !has_secret && api.acl.serves_without_token() {
        guard_against_pages(api, parts, peer)?;
    }
    tenancy::check_headers(&parts.headers)
}

fn guard_against_pages(api: &Api, parts: &Parts, peer: Peer) -> Result<(), Failure> {
    let limits = api.limits.load();
    let mut headers = limits.response_headers.iter();
    let shared_with = headers.find(|(name, _)| name == ACCESS_CONTROL_ALLOW_ORIGIN);
    let guard = Guard {
        names: &limits.hosts,
        visitors: Visitors::Links,
        shared_with: shared_with.map(|(_, origin)| origin),
        tls: peer.tls,
    };

    guard.check(parts.into()).map_err(|refusal| {
        Failure::Forbidden(format!(
            "{refusal}; if it is meant, add the name to http_config.allowed_hosts, or set up ACLs"
        ))
    })
}

fn is_write(method: &Method) -> bool {
    method != Method::GET && method != Method::OPTIONS
}

/// Adds the headers of every response below `/v1/`.
fn with_common_headers(api: &Api, response: Response) -> Response {
    let mut response = reply::with_common_headers(response, api.acl.fallback());
    if api.cluster.is_cut_off() {
        let yes = const { HeaderValue::from_static("true") };
        response.headers_mut().insert(NO_LEADER, yes);
    }
    response
}

/// The token in the headers, in Consul's order: its own header, then a bearer token.
fn token(headers: &HeaderMap) -> Option<Secret> {
    // A value that is not text is an unknown token, and must not count as no token.
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).trim().to_owned();
    let own = headers
        .get(TOKEN)
        .map(text)
        .filter(|token| !token.is_empty());
    let bearer = || {
        let value = headers.get(AUTHORIZATION).map(text)?;
        let (scheme, token) = value.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then(|| token.trim().to_owned())
            .filter(|token| !token.is_empty())
    };
    own.or_else(bearer).map(|token| Secret::new(&token))
}

/// The client address: the first entry of `X-Forwarded-For`. As in Consul it is trusted, because it
/// only affects the order of results.
fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let (_, value) = headers.iter().find(|(name, _)| **name == FORWARDED_FOR)?;
    value.to_str().ok()?.split(',').next()?.trim().parse().ok()
}

/// The path without repeated slashes and dot segments; `None` if there are none.
fn clean_path(path: &str) -> Option<String> {
    // Nearly every path passes this cheap test, which splits nothing.
    let may_be_unclean = path
        .as_bytes()
        .windows(2)
        .any(|pair| matches!(pair, b"//" | b"/."));
    let has_dot_segment = || path.split('/').any(|part| part == "." || part == "..");
    if !(may_be_unclean && (path.contains("//") || has_dot_segment())) {
        return None;
    }

    let mut kept: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                kept.pop();
            }
            segment => kept.push(segment),
        }
    }

    // A final slash matters: it belongs to the prefix of a key.
    let tail = if path.ends_with('/') && !kept.is_empty() {
        "/"
    } else {
        ""
    };
    Some(format!("/{}{tail}", kept.join("/")))
}

/// The response to a path without a route.
fn unknown(api: &Api, path: &str, method: &Method) -> Response {
    if (path == "/" || path == "/ui") && (method == Method::GET || method == Method::HEAD) {
        return if api.identity.console {
            reply::redirect("/ui/")
        } else {
            let text = "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the \
                        agent configuration and restart.";
            reply::text(StatusCode::OK, text)
        };
    }

    let text = if let Some(why) = absent::reason(path) {
        format!("Invalid URL path: not a recognized HTTP API endpoint: {why}\n")
    } else if path.contains("/v1/") {
        "Invalid URL path: not a recognized HTTP API endpoint\n".to_owned()
    } else {
        "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n"
            .to_owned()
    };
    with_common_headers(api, reply::text(StatusCode::NOT_FOUND, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_read_in_consuls_order() {
        let check = |pairs: &[(&'static str, &'static str)], expect: Option<&str>| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(*name, HeaderValue::from_static(value));
            }
            assert_eq!(token(&headers), expect.map(Secret::new), "{pairs:?}");
        };
        check(&[], None);
        check(&[("x-consul-token", "")], None);
        check(
            &[("x-consul-token", "a"), ("authorization", "Bearer b")],
            Some("a"),
        );
        check(
            &[("x-consul-token", ""), ("authorization", "bEARER  b ")],
            Some("b"),
        );
        check(&[("authorization", "Basic b")], None);
        check(&[("authorization", "Bearer")], None);
    }

    #[test]
    fn paths_are_normalized() {
        assert_eq!(clean_path("/v1//kv/x").as_deref(), Some("/v1/kv/x"));
        assert_eq!(
            clean_path("/v1/./kv/../kv/x/").as_deref(),
            Some("/v1/kv/x/")
        );
        assert_eq!(clean_path("/v1/kv/a%2F%2Fb"), None);
        assert_eq!(clean_path("/v1/kv/"), None);
        assert_eq!(clean_path("/v1/kv/.hidden/..."), None);
        assert_eq!(clean_path("/v1/kv/a/..").as_deref(), Some("/v1/kv"));
    }
}
