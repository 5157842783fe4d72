//! On a client agent without a copy of the registry: forwards reads to a server.
//!
//! A blocked read goes on at another server when its own one fails. While no server responds, reads that may be old
//! (`?cached`, `?stale`) get the last response with its age; others wait, and fail in the end.

use std::time::{Duration, Instant};

use callboard_proto::api::meta::{self, TOKEN};
use callboard_proto::api::query::{Consistency, ReadOptions};
use http::header::{ACCEPT, AGE};
use http::{HeaderName, HeaderValue, Method, Request, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::last_answers::{LastAnswer, Question};
use crate::relay::without_connection_headers;
use crate::reply::{self, Failure, Response};
use crate::request::Call;

/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(50);
/// How long a server is looked for before the last response is given.
const LAST_ANSWER_AFTER: Duration = Duration::from_millis(500);
/// How long a server is looked for otherwise, after the wait of a blocked read.
const SERVER_WAIT: Duration = Duration::from_secs(7);
/// How long a server may take beyond the wait of a blocked read.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Parameters on which the response does not depend.
const PASSING: [&str; 8] = ["index", "wait", "token", "cached", "stale", "consistent", "leader", "max_stale"];
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Forwards a read to a server. `target` is the path and the query as received.
pub(crate) async fn read(call: &Call<'_>, target: &str) -> Result<Response, Failure> {
    // The server rejects invalid options.
    let options = ReadOptions::from_params(&call.params).unwrap_or_default();
    let blocks = options.index.filter(|index| index.0 > 0).is_some();
    let wait = if blocks { call.api.limits.load().wait(options.wait, fastrand::u64(..)) } else { Duration::ZERO };
    let may_be_old = options.cached || options.consistency == Consistency::Stale;
    let question = may_be_old.then(|| question(call));
    let _waits = blocks.then(|| call.api.telemetry.waiter());
    let begun = Instant::now();
    let mut target = target.to_owned();
    if options.cached && call.api.cluster.leader_address().is_empty() {
        // The servers have no leader, but they have data.
        target.push_str("&stale");
    }
    let mut failing_since = None;
    loop {
        let left = wait.saturating_sub(begun.elapsed());
        let asked = Instant::now();
        match call.api.cluster.ask_server_over_http(request(call, &target)?, left + ANSWER_MAX).await {
            Ok(answer) => {
                let (mut head, body) = answer.into_parts();
                without_connection_headers(&mut head.headers);
                let last = question.as_ref().filter(|_| head.status.is_server_error());
                if let Some(last) = last.and_then(|question| call.api.last_answers.get(question)) {
                    return Ok(old(last, &options));
                }
                if let Some(question) = question.filter(|_| head.status == StatusCode::OK) {
                    let (headers, body) = (head.headers.clone(), body.clone());
                    call.api.last_answers.put(question, LastAnswer { headers, body, at: Instant::now() });
                }
                let mut response = reply::bytes(body);
                *response.status_mut() = head.status;
                *response.headers_mut() = head.headers;
                return Ok(response);
            }
            Err(callboard_cluster::Error::NoLeader) => {}
            Err(error) => return Err(error.into()),
        }
        // If a request fails after a long wait, the outage began at the failure, not at the start of the request.
        let since = if asked.elapsed() > Duration::from_secs(1) { Instant::now() } else { asked };
        let since = *failing_since.get_or_insert(since);
        if begun.elapsed() >= wait {
            let last = question.as_ref().and_then(|question| call.api.last_answers.get(question));
            if let Some(last) = last.filter(|_| since.elapsed() >= LAST_ANSWER_AFTER) {
                return Ok(old(last, &options));
            }
            if since.elapsed() >= SERVER_WAIT {
                return Err(callboard_cluster::Error::NoLeader.into());
            }
        }
        if blocks {
            target = with_wait(&target, wait.saturating_sub(begun.elapsed()));
        }
        if !call.api.wait((Instant::now() + RETRY).into(), std::future::pending::<()>()).await
            && call.api.stop.is_cancelled()
        {
            return Err(callboard_cluster::Error::Stopping.into());
        }
    }
}

fn request(call: &Call<'_>, target: &str) -> Result<Request<bytes::Bytes>, Failure> {
    let token = call.api.acl.token_of(call.token.as_ref());
    let mut request = Request::builder()
        .method(Method::GET)
        .uri(format!("/internal/http{target}"))
        .header(TOKEN, token.reveal().as_bytes())
        .header(ACCEPT, HeaderValue::from_static(if call.accept_text { "text/plain" } else { "*/*" }));
    if let Some(asked) = &call.cache_control {
        request = request.header(http::header::CACHE_CONTROL, asked.clone());
    }
    if let Some(from) = call.from {
        request = request.header("x-forwarded-for", from.to_string());
    }
    request
        .body(bytes::Bytes::new())
        .map_err(|error| Failure::BadRequest(format!("the request cannot be passed to a server: {error}")))
}

/// The cache key: everything that the response depends on.
fn question(call: &Call<'_>) -> Question {
    let mut parameters: Vec<&str> = call
        .query
        .split('&')
        .filter(|pair| !PASSING.contains(&pair.split_once('=').map_or(*pair, |(name, _)| name)))
        .collect();
    parameters.sort_unstable();
    let path = format!("{}{}?{}", call.route, call.rest, parameters.join("&"));
    (call.api.acl.token_of(call.token.as_ref()).hash(), path)
}

/// The target of a blocked read whose server failed, with the rest of its wait.
fn with_wait(target: &str, left: Duration) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let others = query.split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("wait="));
    let wait = format!("wait={}", utf8_percent_encode(&format!("{}ms", left.as_millis().max(1)), ENCODED));
    let parameters: Vec<&str> = others.chain([wait.as_str()]).collect();
    format!("{path}?{}", parameters.join("&"))
}

/// An earlier response, marked with its age.
fn old(last: LastAnswer, options: &ReadOptions) -> Response {
    let age = last.at.elapsed();
    let mut response = reply::bytes(last.body);
    *response.headers_mut() = last.headers;
    let headers = response.headers_mut();
    let number = |number: u128| HeaderValue::from(u64::try_from(number).unwrap_or(u64::MAX));
    headers.insert(HeaderName::from_static(meta::KNOWN_LEADER), HeaderValue::from_static("false"));
    headers.insert(HeaderName::from_static(meta::LAST_CONTACT), number(age.as_millis()));
    headers.insert(AGE, number(u128::from(age.as_secs())));
    if options.cached {
        headers.insert(HeaderName::from_static(meta::CACHE), HeaderValue::from_static("HIT"));
    }
    response
}
