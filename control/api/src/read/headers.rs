//! The headers that describe a response from the registry.

use std::hash::BuildHasher as _;

use callboard_cluster::View;
use callboard_cluster::acl::{Access, Secret};
use callboard_proto::Index;
use callboard_proto::api::meta;
use callboard_proto::api::query::{ReadOptions, SLOTS_PARAM};
use http::header::AGE;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::request::call::Call;
use crate::response::reply::Response;

const INDEX: HeaderName = HeaderName::from_static(meta::INDEX);
const KNOWN_LEADER: HeaderName = HeaderName::from_static(meta::KNOWN_LEADER);
const LAST_CONTACT: HeaderName = HeaderName::from_static(meta::LAST_CONTACT);
const CONSISTENCY: HeaderName = HeaderName::from_static(meta::EFFECTIVE_CONSISTENCY);
const BACKEND: HeaderName = HeaderName::from_static(meta::QUERY_BACKEND);
const CACHE: HeaderName = HeaderName::from_static(meta::CACHE);
const ZERO: HeaderValue = HeaderValue::from_static("0");
const TRUE: HeaderValue = HeaderValue::from_static("true");
const FALSE: HeaderValue = HeaderValue::from_static("false");

/// Sets the headers that describe the response.
pub(crate) fn stamp(response: &mut Response, index: Index, view: &View, options: &ReadOptions) {
    let headers = response.headers_mut();
    headers.insert(INDEX, HeaderValue::from(index.on_wire().0));
    stamp_contact(headers, view);
    headers.insert(
        CONSISTENCY,
        HeaderValue::from_static(options.consistency.as_str()),
    );
    headers.insert(
        BACKEND,
        const { HeaderValue::from_static("blocking-query") },
    );
}

/// Sets the headers that describe the contact with the leader.
fn stamp_contact(headers: &mut HeaderMap, view: &View) {
    let last_contact = view.last_contact.as_millis() as u64;
    headers.insert(KNOWN_LEADER, if view.known_leader { TRUE } else { FALSE });
    headers.insert(
        LAST_CONTACT,
        if last_contact == 0 {
            ZERO
        } else {
            HeaderValue::from(last_contact)
        },
    );
}

/// Lets the SDK tell a deregistration from a loss of data.
pub(crate) fn stamp_lineage(
    response: &mut Response,
    call: &Call<'_>,
    view: &View,
    access: &Access,
) {
    if call.params.has(SLOTS_PARAM) {
        let lineage = call
            .api
            .lineage
            .hash_one((view.registry.restore_generation(), access.fingerprint()));
        response.headers_mut().insert(meta::LINEAGE, lineage.into());
    }
}

/// Sets the cache headers: a miss for the first read with a query, then hits. Every read is served
/// from the present state, which satisfies any `Cache-Control`; so the age of a hit is 0.
pub(crate) fn stamp_cache(response: &mut Response, call: &Call<'_>) {
    let headers = response.headers_mut();
    let waits = |param: &&str| param.starts_with("index=") || param.starts_with("wait=");
    let params: Vec<&str> = call
        .query
        .split('&')
        .filter(|param| !waits(param))
        .collect();
    let token = call.token.as_ref().map(Secret::hash);
    if call
        .api
        .answers
        .was_asked(&(call.route, call.rest, params, token))
    {
        headers.insert(CACHE, HeaderValue::from_static("HIT"));
        headers.insert(AGE, ZERO);
    } else {
        headers.insert(CACHE, HeaderValue::from_static("MISS"));
    }
}
