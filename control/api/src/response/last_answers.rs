//! On a client agent without a copy of the registry: the last responses to reads that may be old,
//! for the time when no server responds. When the cache is full, rarely used responses are evicted
//! first.
//!
//! The cache never goes back in time. It sees the response to every read, and gives none that a
//! later one contradicts: by another index for the same rows, or by refusing the token. A response
//! is given only while the facts that support it are remembered, so an eviction cannot bring back
//! an outdated one.

use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use bytes::Bytes;
use callboard_proto::acl::rows::SecretHash;
use callboard_proto::api::meta;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use quick_cache::unsync::Cache;

use crate::response::byte_cache::{ByteCache, byte_cache, store};

/// The maximum size of all responses, in bytes.
const BYTES_MAX: usize = 16 << 20;
/// The estimated size of a response besides its path and body, mostly headers, in bytes.
const OVERHEAD_BYTES: usize = 1024;
const ENTRIES_MAX: usize = BYTES_MAX / OVERHEAD_BYTES;
/// How a server's refusal begins when the token lacks a permission. As with Consul, an unknown
/// token gets the same status, so the text tells them apart.
const DENIED: &[u8] = b"Permission denied";

/// The cache key: everything that a response depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ReadKey {
    pub(crate) token: SecretHash,
    /// The path, with the parameters that say which rows are read.
    pub(crate) rows: String,
    /// The parameters that filter, sort or format these rows.
    pub(crate) form: String,
}

/// A response of a server.
#[derive(Debug, Clone)]
pub(crate) struct LastResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The fingerprint of the token's permissions, if the agent knew them.
    pub(crate) rights: Option<String>,
    /// When the request was sent, and when the response was received.
    pub(crate) asked: Instant,
    pub(crate) at: Instant,
}

impl LastResponse {
    /// The index of the response; 0 if it has none.
    pub(crate) fn index(&self) -> u64 {
        self.number(meta::INDEX)
    }

    /// The time since the leader last confirmed the state.
    pub(crate) fn staleness(&self) -> Duration {
        self.at.elapsed() + Duration::from_millis(self.number(meta::LAST_CONTACT))
    }

    fn number(&self, header: &str) -> u64 {
        self.headers
            .get(header)
            .and_then(|value| value.to_str().ok()?.parse().ok())
            .unwrap_or(0)
    }
}

/// The responses.
pub(crate) struct LastResponses {
    answers: ByteCache<ReadKey, LastResponse>,
    facts: Mutex<Facts>,
    hasher: RandomState,
}

struct Facts {
    /// The newest index by the hash of the rows, and when it was received.
    indexes: Cache<u64, (u64, Instant)>,
    /// By the hash of a token, and of a token with rows: from when on responses are valid.
    permitted: Cache<u64, Validity>,
}

/// Which responses to a token may be given.
#[derive(Clone, Copy)]
enum Validity {
    /// Those received since the first one that is remembered.
    ReceivedSince(Instant),
    /// Those requested after a refusal. An earlier request may get its response later.
    AskedAfter(Instant),
}

impl Default for LastResponses {
    fn default() -> LastResponses {
        let facts = Facts {
            indexes: Cache::new(ENTRIES_MAX),
            permitted: Cache::new(2 * ENTRIES_MAX),
        };
        LastResponses {
            answers: byte_cache(ENTRIES_MAX, BYTES_MAX),
            facts: Mutex::new(facts),
            hasher: RandomState::new(),
        }
    }
}

impl LastResponses {
    /// The last response, unless a later one contradicts it.
    pub(crate) fn get(&self, key: &ReadKey) -> Option<LastResponse> {
        let facts = self.facts.lock();
        let (answer, _) = self.answers.get(key)?;
        let is_permitted = |scope: &u64| match facts.permitted.get(scope) {
            Some(Validity::ReceivedSince(first)) => answer.at >= *first,
            Some(Validity::AskedAfter(refusal)) => answer.asked > *refusal,
            None => false,
        };
        let (index, _) = facts.indexes.get(&self.hasher.hash_one(&key.rows))?;
        (answer.index() == *index && self.scopes(key).iter().all(is_permitted)).then_some(answer)
    }

    /// Records a server's response to a read, so that the cache can serve it while no server
    /// responds, and never serves one that it contradicts. The response itself is kept if the read
    /// `may_be_old` (it accepts old data), or if it replaces an earlier one.
    pub(crate) fn record(&self, key: &ReadKey, answer: &LastResponse, may_be_old: bool) {
        let mut facts = self.facts.lock();
        match answer.status {
            StatusCode::OK | StatusCode::NOT_FOUND => {}
            StatusCode::FORBIDDEN => return self.invalidate(&mut facts, key, answer),
            // A failure says nothing about the rows or the token.
            _ => return,
        }

        // Reads of the same rows share their latest index, whatever their token and filters. A
        // kept response with another index is outdated, and `get` does not return it.
        let rows = self.hasher.hash_one(&key.rows);
        match facts.indexes.get(&rows) {
            // A lower index is ignored if its request was sent before the newest response arrived:
            // the two overtook each other. For a later request, it means a restored registry.
            Some((index, at)) if answer.index() < *index && answer.asked < *at => return,
            // Without a known index, no response for these rows is served, so none needs replacing.
            None if !may_be_old => return,
            _ => {}
        }
        facts.indexes.insert(rows, (answer.index(), answer.at));

        if may_be_old || self.answers.contains_key(key) {
            // The token is accepted. A remembered refusal stays, because it excludes only earlier
            // requests. If nothing is remembered, a refusal may have been evicted, so only
            // responses from this one on are valid.
            for scope in self.scopes(key) {
                if facts.permitted.get(&scope).is_none() {
                    facts
                        .permitted
                        .insert(scope, Validity::ReceivedSince(answer.at));
                }
            }
            let size = OVERHEAD_BYTES + key.rows.len() + key.form.len() + answer.body.len();
            store(&self.answers, key.clone(), answer.clone(), size);
        }
    }

    /// Stops serving the responses that a server's refusal of the token contradicts.
    fn invalidate(&self, facts: &mut Facts, key: &ReadKey, refusal: &LastResponse) {
        // A missing permission invalidates the token's responses for these rows. Any other refusal,
        // such as that of a deleted token, invalidates all of them.
        let [token, token_at_rows] = self.scopes(key);
        let scope = if refusal.body.starts_with(DENIED) {
            token_at_rows
        } else {
            token
        };

        // A refusal adds no entry, so that requests with unknown tokens evict nothing.
        if let Some(mut validity) = facts.permitted.get_mut(&scope) {
            *validity = Validity::AskedAfter(refusal.at);
        }
    }

    /// The keys in `Facts::permitted`: that of the token, and that of the token with these rows.
    fn scopes(&self, key: &ReadKey) -> [u64; 2] {
        [None, Some(&key.rows)].map(|rows| self.hasher.hash_one((&key.token, rows)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(rows: &str) -> ReadKey {
        ReadKey {
            token: SecretHash([0; 32]),
            rows: rows.to_owned(),
            form: String::new(),
        }
    }

    fn answer(index: u64, length: usize, asked: Instant) -> LastResponse {
        let mut headers = HeaderMap::new();
        headers.insert(meta::INDEX, index.into());
        let body = vec![0; length].into();
        let at = asked + Duration::from_secs(1);
        LastResponse {
            status: StatusCode::OK,
            headers,
            body,
            rights: None,
            asked,
            at,
        }
    }

    #[test]
    fn the_last_response_is_kept_within_the_size_limit() {
        let answers = LastResponses::default();
        let put = |path: &str, length| {
            answers.record(&key(path), &answer(1, length, Instant::now()), true);
        };
        let known = |path: &str| answers.get(&key(path)).map(|answer| answer.body.len());
        put("a", 10);
        put("b", 10);
        put("a", 20);
        assert_eq!((known("a"), known("b")), (Some(20), Some(10)));
        put("b", BYTES_MAX + 1);
        assert_eq!(
            known("b"),
            None,
            "a response that is too large still replaces the older one"
        );
        put("c", BYTES_MAX / 2);
        put("d", BYTES_MAX / 2);
        assert_eq!((known("c"), known("d")), (None, Some(BYTES_MAX / 2)));
    }

    #[test]
    fn a_lower_index_counts_only_for_a_later_request() {
        let answers = LastResponses::default();
        let key = key("a");
        let start = Instant::now();
        for (index, seconds, expected) in [(9, 0, 9), (8, 0, 9), (3, 2, 3)] {
            answers.record(
                &key,
                &answer(index, 0, start + Duration::from_secs(seconds)),
                true,
            );
            assert_eq!(
                answers.get(&key).map(|answer| answer.index()),
                Some(expected)
            );
        }
    }
}
