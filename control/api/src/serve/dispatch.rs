//! Routes a request to its handler.
//!
//! Decodes the path, finds the route, parses the query, runs the handler with a [`Call`], and
//! records the response in the metrics.

use std::borrow::Cow;
use std::net::IpAddr;
use std::time::Instant;

use bytes::Bytes;
use callboard_cluster::acl::Secret;
use callboard_proto::api::meta::TOKEN;
use callboard_proto::api::query::Params;
use futures_util::future::BoxFuture;
use http::header::{AUTHORIZATION, CACHE_CONTROL, CONNECTION};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;

use crate::Api;
use crate::guard::browser;
use crate::guard::tenancy;
use crate::placement::translate;
use crate::read::change_stream;
use crate::request::body::RequestBody;
use crate::request::call::{Call, FromAgent, FromLink};
use crate::response::reply::{self, Failure, Response};
use crate::route::Mark;
use crate::serve::absent;
use crate::serve::audited::Audited;
use crate::serve::route_table;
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

/// Responds to a request.
pub(crate) async fn handle(api: &Api, request: Request<Incoming>, peer: Peer) -> Response {
    let started = Instant::now();
    let zips = crate::response::gzip::accepts(request.headers());
    let (parts, body) = request.into_parts();
    let writes = is_write(&parts.method);
    let mut body = RequestBody::of(body, &parts);
    let audit = |log| {
        Box::new(Audited::begin(
            api,
            log,
            &parts,
            peer.address,
            token(&parts.headers),
        ))
    };
    let mut audited = api.audit_log.as_ref().map(audit);
    let (route, mut response) =
        answer(api, parts, &mut body, peer, started, audited.as_deref_mut()).await;
    if let Some(mut audited) = audited {
        audited.responded(&response);
        Box::pin(audited.finish()).await;
    }
    let cut = matches!(
        response.status(),
        StatusCode::PAYLOAD_TOO_LARGE | StatusCode::REQUEST_TIMEOUT
    );
    if cut
        || body
            .as_ref()
            .is_some_and(|body| body.is_longer_than(LEFT_MAX))
    {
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
    if zips {
        response = api.zipped.compress_response(response).await;
    }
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
            .header(TOKEN, token)
            .body(())?
            .into_parts();
        let (_, response) = answer(
            api,
            parts,
            &mut None,
            Peer {
                address: None,
                tls: false,
            },
            Instant::now(),
            None,
        )
        .await;
        let (head, body) = response.into_parts();
        match body.collect().await {
            Ok(body) => Ok(http::Response::from_parts(head, body.to_bytes())),
            Err(error) => http::Response::builder()
                .status(StatusCode::INTERNAL_SERVER_ERROR)
                .body(error.to_string().into()),
        }
    })
}

/// The response, and the index of its route.
async fn answer(
    api: &Api,
    parts: Parts,
    body: &mut Option<RequestBody>,
    peer: Peer,
    started: Instant,
    audited: Option<&mut Audited<'_>>,
) -> (Option<usize>, Response) {
    let accepted = parts.headers.get(http::header::ACCEPT);
    let accept_text = accepted.is_some_and(|accepted| accepted == "text/plain");
    let is_go_client = is_go_client(&parts.headers);
    let accept_changes = accepted.is_some_and(change_stream::is_accepted);
    let from_agent = parts.extensions.get::<FromAgent>();
    let agent = from_agent.map(|FromAgent(node)| node.clone());
    let link = parts.extensions.get::<FromLink>().copied();
    let token = if api.acl.is_enabled() {
        token(&parts.headers)
    } else {
        None
    };
    if let Err(failure) = admit(api, &parts, peer, token.as_ref()) {
        return (None, with_common_headers(api, failure.into_response()));
    }
    let method = parts.method;
    let target = parts.uri.path_and_query().map_or("", PathAndQuery::as_str);
    let target = target.to_owned();
    let cache_control = parts.headers.get(CACHE_CONTROL).cloned();
    let from = forwarded_for(&parts.headers).or(peer.address);
    // Headers and path refer to the connection's read buffer, which a blocked read must not keep in
    // memory.
    drop((parts.headers, parts.uri));
    let (raw, query) = target.split_once('?').unwrap_or((&target, ""));
    let Some(path) = &decode_path(api, raw) else {
        let text = "Invalid URL path: it must be printable UTF-8 after decoding";
        let response = reply::text(StatusCode::BAD_REQUEST, text);
        return (None, with_common_headers(api, response));
    };
    let found = route_table::find(path);
    if let Some(location) = redirect_location(raw, query, found.is_some()) {
        return (None, reply::redirect(&location));
    }
    let Some((entry, rest)) = found else {
        return (None, unknown(api, path, &method));
    };
    let writes = is_write(&method);
    let count = |()| {
        if entry.routes[0].is(Mark::Unlimited) {
            Ok(())
        } else {
            api.limits.load().count(path, writes, started)
        }
    };
    if let Err((status, text)) = api
        .limits
        .load()
        .admits(path, writes, peer.address)
        .and_then(count)
    {
        return (
            Some(entry.place),
            with_common_headers(api, reply::text(status, text)),
        );
    }
    let answer = if method == Method::OPTIONS {
        Ok(reply::options(entry.allowed.clone()))
    } else if let Some(route) = entry.route(&method) {
        match params(query) {
            Err(failure) => Err(failure),
            Ok(params) => {
                let token = match params.filled("token") {
                    Some(text) if api.acl.is_enabled() => Some(Secret::new(text)),
                    _ => token,
                };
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
                    agent,
                    link,
                    ..Call::bare(api, token)
                };
                let answer = run(&mut call, entry.routes, route, &target).await;
                *body = call.body.take();
                if let Some(audited) = audited {
                    audited.name_from(&call.received);
                }
                answer.map(|response| translate::addresses(&call, route, response))
            }
        }
    } else {
        Err(Failure::Method {
            method,
            allowed: entry.allowed.clone(),
        })
    };
    (
        Some(entry.place),
        with_common_headers(api, answer.unwrap_or_else(Failure::into_response)),
    )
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
    let local = peer
        .address
        .is_some_and(|address| address.to_canonical().is_loopback());
    if local && token.is_none() && api.acl.serves_without_token() {
        let limits = api.limits.load();
        if let Some(text) =
            browser::refusal(&limits.hosts, &limits.response_headers, parts, peer.tls)
        {
            return Err(Failure::Forbidden(text));
        }
    }
    tenancy::check_headers(&parts.headers)
}

fn is_write(method: &Method) -> bool {
    method != Method::GET && method != Method::OPTIONS
}

/// Adds the headers of every response below `/v1/`.
fn with_common_headers(api: &Api, response: Response) -> Response {
    reply::with_common_headers(response, api.acl.fallback())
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
    let may_need_it = path
        .as_bytes()
        .windows(2)
        .any(|pair| matches!(pair, b"//" | b"/."));
    if !may_need_it
        || !(path.contains("//")
            || path
                .split('/')
                .any(|segment| segment == "." || segment == ".."))
    {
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
    let tail = if path.ends_with('/') && !kept.is_empty() {
        "/"
    } else {
        ""
    };
    Some(format!("/{}{tail}", kept.join("/")))
}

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
