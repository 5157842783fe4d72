//! Answers a read that clients repeat without parsing it again.
//!
//! Clients that poll send the same target over and over. From the second time on, its question and its response are kept.
//! The response is sent again while the index of the question and the caller's permissions stay the same; limits and
//! consistency apply as to any read. Everything else takes the ordinary way through `dispatch`.

use std::net::IpAddr;
use std::time::Instant;

use callboard_cluster::acl::Secret;
use callboard_proto::api::query::ReadOptions;
use http::StatusCode;

use crate::api::Api;
use crate::blocking_query;
use crate::kept_reads::KeptRead;
use crate::question::BlockingQuery;
use crate::read_headers::stamp_contact;
use crate::reply::{self, Failure, Response};
use crate::request::Call;
use crate::response_body::ResponseBody;

/// The most bytes of target and body together that are kept. Sending more costs much more than parsing a request.
const BYTES_MAX: usize = 32 << 10;

/// The response to a kept read; `None` if the state or the caller's permissions have changed.
pub(crate) async fn answer(
    api: &Api,
    read: &KeptRead,
    token: Option<&Secret>,
    peer: Option<IpAddr>,
    now: Instant,
) -> Option<Response> {
    // First, so that a read that takes the ordinary way seldom waits and counts twice.
    if !read.is_current(&api.cluster.registry()) {
        return None;
    }
    if let Err((status, text)) = api.limits.load().admits(&read.path, false, peer, now) {
        return Some(reply::text(status, text));
    }
    let view = match api.cluster.query_within(read.consistency, None).await {
        Ok(view) => view,
        Err(error) => return Some(Failure::from(error).into_response()),
    };
    let access = api.access(&view.registry, token).ok()?;
    if access.fingerprint() != read.rights.as_deref() || !read.is_current(&view.registry) {
        return None;
    }
    read.question.permit(&access).ok()?;
    let mut response = reply::bytes(read.body.clone());
    *response.headers_mut() = read.headers.clone();
    if (view.known_leader, view.last_contact) != read.contact {
        stamp_contact(response.headers_mut(), &view);
    }
    Some(response)
}

/// As [`blocking_query::read`], for a handler whose response depends on nothing but the target, the caller's permissions
/// and the index of the question.
pub(crate) async fn read(
    call: &Call<'_>,
    options: &ReadOptions,
    question: &(dyn BlockingQuery + Sync),
) -> Result<Response, Failure> {
    let is_plain = options.index.is_none() && options.max_stale.is_none() && options.near.is_none() && !options.cached;
    if !is_plain || call.accept_changes || call.agent.is_some() || call.params.has("token") {
        return blocking_query::read(call, options, question).await;
    }
    let view = blocking_query::current(call, options, question).await?;
    let response = blocking_query::answer(call, options, question, &view)?;
    let response = reply::with_common_headers(response, call.api.acl.fallback());
    let (kept, registry) = (&call.api.kept_reads, &view.registry);
    let (key, index) = (kept.key(call.target, call.token.as_ref()), question.index(registry));
    if let ResponseBody::Whole(body) = response.body()
        && response.status() == StatusCode::OK
        && call.target.len() + body.len() <= BYTES_MAX
        // A compiled filter may be much larger than its text.
        && options.filter.is_none()
        && kept.is_repeated(key, index)
        && let Some(question) = question.for_stream()
    {
        let read = KeptRead {
            route: call.route_index,
            target: call.target.into(),
            path: [call.route, call.rest].concat(),
            consistency: options.consistency,
            question,
            rights: call.access_in(registry)?.fingerprint().map(Box::from),
            restore_generation: registry.restore_generation(),
            registry_index: registry.index(),
            index,
            contact: (view.known_leader, view.last_contact),
            headers: response.headers().clone(),
            body: body.clone(),
        };
        kept.keep(key, read);
    }
    Ok(response)
}
