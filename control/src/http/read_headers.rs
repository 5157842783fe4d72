//! The headers that describe an answer from the registry.

use std::sync::LazyLock;

use bytes::Bytes;
use callboard_proto::Index;
use callboard_proto::acl::Fallback;
use callboard_proto::api::meta;
use callboard_proto::api::query::{Consistency, ReadOptions};
use http::header::{AGE, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::reply::{self, Response};
use super::request::Call;
use crate::acl::Secret;
use crate::cluster::View;

const INDEX: HeaderName = HeaderName::from_static(meta::INDEX);
const KNOWN_LEADER: HeaderName = HeaderName::from_static(meta::KNOWN_LEADER);
const LAST_CONTACT: HeaderName = HeaderName::from_static(meta::LAST_CONTACT);
const CONSISTENCY: HeaderName = HeaderName::from_static(meta::EFFECTIVE_CONSISTENCY);
const BACKEND: HeaderName = HeaderName::from_static(meta::QUERY_BACKEND);
const CACHE: HeaderName = HeaderName::from_static(meta::CACHE);
const ZERO: HeaderValue = HeaderValue::from_static("0");
const TRUE: HeaderValue = HeaderValue::from_static("true");
const FALSE: HeaderValue = HeaderValue::from_static("false");

/// The headers of a JSON answer from a node in contact with its leader, by consistency. A copy of a map costs half as much as
/// filling one.
static USUAL: LazyLock<[(Consistency, HeaderMap); 2]> = LazyLock::new(|| {
    [Consistency::Leader, Consistency::Stale].map(|consistency| {
        let mut headers = reply::with_common_headers(reply::empty(), Fallback::default()).into_parts().0.headers;
        headers.insert(CONTENT_TYPE, reply::JSON);
        set(&mut headers, Index::ZERO, true, 0, consistency);
        (consistency, headers)
    })
});

/// A JSON answer with the headers that describe it.
pub(super) fn stamped_json(body: Bytes, index: Index, view: &View, options: &ReadOptions) -> Response {
    let usual = USUAL.iter().find(|(consistency, _)| *consistency == options.consistency);
    let Some((_, usual)) = usual.filter(|_| view.known_leader && view.last_contact.as_millis() == 0) else {
        let mut response = reply::json_bytes(body);
        stamp(&mut response, index, view, options);
        return response;
    };
    let mut response = reply::bytes(body);
    *response.headers_mut() = usual.clone();
    response.headers_mut().insert(INDEX, HeaderValue::from(index.on_wire().0));
    response
}

/// Sets the headers that describe the answer.
pub(super) fn stamp(response: &mut Response, index: Index, view: &View, options: &ReadOptions) {
    let last_contact = view.last_contact.as_millis() as u64;
    set(response.headers_mut(), index, view.known_leader, last_contact, options.consistency);
}

fn set(headers: &mut HeaderMap, index: Index, known_leader: bool, last_contact: u64, consistency: Consistency) {
    headers.insert(INDEX, HeaderValue::from(index.on_wire().0));
    headers.insert(KNOWN_LEADER, if known_leader { TRUE } else { FALSE });
    headers.insert(LAST_CONTACT, if last_contact == 0 { ZERO } else { HeaderValue::from(last_contact) });
    headers.insert(CONSISTENCY, HeaderValue::from_static(consistency.as_str()));
    headers.insert(BACKEND, const { HeaderValue::from_static("blocking-query") });
}

/// Sets the cache headers: a miss for the first read with a query, then hits. Every read is answered from the present
/// state, which satisfies any `Cache-Control`; so the age of a hit is 0.
pub(super) fn stamp_cache(response: &mut Response, call: &Call<'_>) {
    let headers = response.headers_mut();
    let waits = |param: &&str| param.starts_with("index=") || param.starts_with("wait=");
    let params: Vec<&str> = call.query.split('&').filter(|param| !waits(param)).collect();
    let token = call.token.as_ref().map(Secret::hash);
    if call.api.answers.was_asked(&(call.route, call.rest, params, token)) {
        headers.insert(CACHE, HeaderValue::from_static("HIT"));
        headers.insert(AGE, ZERO);
    } else {
        headers.insert(CACHE, HeaderValue::from_static("MISS"));
    }
}
