//! On a client agent without a copy of the registry: forwards reads to a server.
//!
//! A blocked read goes on at another server when its own one fails. While no server responds, reads
//! that may be old (`?cached`, `?stale`) get the last response with its age, if they accept that
//! age; others wait, and fail in the end.

use std::time::{Duration, Instant};

use callboard_proto::api::meta::{self};
use callboard_proto::api::query::{Consistency, QueryError, ReadOptions, check_cache_control};
use http::header::AGE;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::placement::catch_up::catch_up;
use crate::placement::forward::{self, BETWEEN_NODES, ending_wait, without_connection_headers};
use crate::read::wait::Wait;
use crate::request::call::Call;
use crate::response::last_answers::{LastResponse, ReadKey};
use crate::response::reply::{self, Failure, Response};
use crate::route::Route;

/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(50);
/// How long a server is looked for before the last response is given.
const LAST_ANSWER_AFTER: Duration = Duration::from_millis(500);
/// How long a server is looked for otherwise, after the wait of a blocked read.
const SERVER_WAIT: Duration = Duration::from_secs(7);
/// How long a server may take beyond the wait of a blocked read.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Parameters that filter, sort or format the rows of a response, and leave its index as it is.
const FORM: [&str; 9] = [
    "raw",
    "pretty",
    "passing",
    "tag",
    "filter",
    "near",
    "node-meta",
    "ns",
    "partition",
];
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Forwards a read to a server. `target` is the path and the query as received.
///
/// While no server responds, the read is repeated: for its whole wait if it blocks. After that,
/// a read that accepts old data gets the last response of a server, and any other one fails.
pub(crate) async fn read(
    call: &Call<'_>,
    route: &Route,
    target: &str,
) -> Result<Response, Failure> {
    // Invalid options are ignored here, because the server rejects them.
    let options = ReadOptions::from_params(&call.params).unwrap_or_default();
    let blocks = options.index.filter(|index| index.0 > 0).is_some();
    let wait = if blocks {
        Wait::begin(call.api, options.wait).left()
    } else {
        Duration::ZERO
    };
    let fallback = Fallback::new(call, &options)?;

    let _waits = blocks.then(|| call.api.telemetry.waiter());
    let begun = Instant::now();
    let mut target = target.to_owned();
    let mut failing_since = None;
    loop {
        let left = wait.saturating_sub(begun.elapsed());
        let sent_at = Instant::now();
        let stale = stale_parameter(call, &options, fallback.age_max);
        let request = forward::head(call, route, &format!("{BETWEEN_NODES}{target}{stale}"))?
            .map(|()| bytes::Bytes::new());
        let exchange = call
            .api
            .cluster
            .ask_server_over_http(request, left + ANSWER_MAX);

        match ending_wait(call, exchange).await {
            Ok(received) => {
                if received.status().is_server_error()
                    && let Some(response) = fallback.get(call, &options)
                {
                    return Ok(response);
                }
                let latest = fallback.record(call, route, received, sent_at).await?;

                // A server that is cut off ends the wait early, and the read goes on at the next
                // one. For another datacenter, the early end tells the client that the link is down.
                let is_unchanged = options.index.is_some_and(|index| index.0 == latest.index());
                let ended_early =
                    is_leaderless(&latest.headers) && is_unchanged && begun.elapsed() < wait;
                if !ended_early || call.other_datacenter().is_some() {
                    return Ok(response(latest));
                }
            }
            Err(callboard_cluster::Error::NoLeader) => {}
            Err(error) => return Err(error.into()),
        }

        // If a request fails after a long wait, the outage began at the failure, not at the start
        // of the request.
        let since = if sent_at.elapsed() > Duration::from_secs(1) {
            Instant::now()
        } else {
            sent_at
        };
        let since = *failing_since.get_or_insert(since);
        if begun.elapsed() >= wait {
            if since.elapsed() >= LAST_ANSWER_AFTER
                && let Some(response) = fallback.get(call, &options)
            {
                return Ok(response);
            }
            if since.elapsed() >= SERVER_WAIT {
                return Err(callboard_cluster::Error::NoLeader.into());
            }
        }

        // The next server gets only what is left of the wait.
        if blocks {
            target = with_wait(&target, wait.saturating_sub(begun.elapsed()));
        }
        call.api
            .stop
            .run_until_cancelled(tokio::time::sleep(RETRY))
            .await
            .ok_or(callboard_cluster::Error::Stopping)?;
    }
}

/// A read's access to the last responses of servers.
struct Fallback {
    key: ReadKey,
    /// Whether the read accepts an earlier response, and up to which age.
    may_be_old: bool,
    age_max: Option<Duration>,
}

impl Fallback {
    fn new(call: &Call<'_>, options: &ReadOptions) -> Result<Fallback, QueryError> {
        Ok(Fallback {
            key: key(call),
            may_be_old: options.cached || options.consistency == Consistency::Stale,
            age_max: age_max(call, options)?,
        })
    }

    /// The last response, if the read accepts its age and the caller's permissions are the same.
    fn get(&self, call: &Call<'_>, options: &ReadOptions) -> Option<Response> {
        let last = call.api.last_answers.get(&self.key);
        let last = last.filter(|_| self.may_be_old)?;
        let has_same_rights = last.rights.is_none() || last.rights == rights(call);
        let is_fresh = self.age_max.is_none_or(|max| last.staleness() <= max);
        (has_same_rights && is_fresh).then(|| old(last, options))
    }

    /// Shows the cache a server's response to a request that was sent at `asked`.
    async fn record(
        &self,
        call: &Call<'_>,
        route: &Route,
        received: http::Response<bytes::Bytes>,
        asked: Instant,
    ) -> Result<LastResponse, Failure> {
        let at = Instant::now();
        let (mut head, body) = received.into_parts();
        without_connection_headers(&mut head.headers);

        if self.may_be_old && head.status == StatusCode::OK && !is_leaderless(&head.headers) {
            // From here on, the agent learns of changes to the token, also without a request.
            catch_up(call, route).await?;
        }

        let latest = LastResponse {
            status: head.status,
            headers: head.headers,
            body,
            rights: rights(call),
            asked,
            at,
        };
        call.api
            .last_answers
            .record(&self.key, &latest, self.may_be_old);
        Ok(latest)
    }
}

fn is_leaderless(headers: &HeaderMap) -> bool {
    headers
        .get(meta::KNOWN_LEADER)
        .is_some_and(|known| known == "false")
}

/// Returns what is added to the query of a cached read while there is no leader, because servers
/// without a leader still have data.
fn stale_parameter(call: &Call<'_>, options: &ReadOptions, age_max: Option<Duration>) -> String {
    if !options.cached || !call.api.cluster.leader_address().is_empty() {
        return String::new();
    }
    match age_max {
        Some(max) => format!("&max_stale={}ms", max.as_millis()),
        None => "&stale".to_owned(),
    }
}

/// The cache key: everything that the response depends on.
fn key(call: &Call<'_>) -> ReadKey {
    let is_among = |names: &[&str], pair: &str| {
        names.contains(&pair.split_once('=').map_or(pair, |(name, _)| name))
    };
    let mut parameters: Vec<&str> = call.selecting_pairs().collect();
    parameters.sort_unstable();
    let (form, rows): (Vec<&str>, Vec<&str>) = parameters
        .into_iter()
        .partition(|pair| is_among(&FORM, pair));
    ReadKey {
        token: call.api.acl.token_of(call.token.as_ref()).hash(),
        rows: format!(
            "{}{}?{}",
            call.route,
            utf8_percent_encode(call.rest, ENCODED),
            rows.join("&")
        ),
        form: form.join("&"),
    }
}

/// The fingerprint of the caller's permissions; `None` if this agent does not know its token, or it
/// has expired.
fn rights(call: &Call<'_>) -> Option<String> {
    call.access().ok()?.fingerprint().map(str::to_owned)
}

/// The age up to which the caller accepts an earlier response: by `max_stale`, and for a cached
/// read by `Cache-Control`.
pub(crate) fn age_max(
    call: &Call<'_>,
    options: &ReadOptions,
) -> Result<Option<Duration>, QueryError> {
    let Some(header) = call.cache_control.as_ref().filter(|_| options.cached) else {
        return Ok(options.max_stale);
    };
    let header = header
        .to_str()
        .map_err(|_not_ascii| QueryError::CacheControl)?;
    check_cache_control(header)?;

    let seconds = |wanted: &str| {
        let mut directives = header
            .split(',')
            .map(|directive| directive.split_once('=').unwrap_or((directive, "0")));
        let (_, seconds) = directives.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
        seconds.trim().parse().ok().map(Duration::from_secs)
    };

    // As in Consul, `stale-if-error` is a total age, and also applies after a failed revalidation.
    let by_header = seconds("must-revalidate")
        .or_else(|| seconds("max-age"))
        .max(seconds("stale-if-error"));
    Ok(by_header.into_iter().chain(options.max_stale).min())
}

/// The target of a blocked read whose server failed, with the rest of its wait.
fn with_wait(target: &str, left: Duration) -> String {
    format!(
        "{}&wait={}ms",
        forward::without(target, &["wait"]),
        left.as_millis().max(1)
    )
}

fn response(answer: LastResponse) -> Response {
    let mut response = reply::bytes(answer.body);
    *response.status_mut() = answer.status;
    *response.headers_mut() = answer.headers;
    response
}

/// An earlier response, marked with its age.
fn old(last: LastResponse, options: &ReadOptions) -> Response {
    let age = last.staleness();
    let mut response = response(last);
    let headers = response.headers_mut();
    let number = |number: u128| HeaderValue::from(u64::try_from(number).unwrap_or(u64::MAX));
    headers.insert(
        HeaderName::from_static(meta::KNOWN_LEADER),
        HeaderValue::from_static("false"),
    );
    headers.insert(
        HeaderName::from_static(meta::LAST_CONTACT),
        number(age.as_millis()),
    );
    headers.insert(AGE, number(u128::from(age.as_secs())));
    if options.cached {
        headers.insert(
            HeaderName::from_static(meta::CACHE),
            HeaderValue::from_static("HIT"),
        );
    }
    response
}
