//! Encoded responses, shared by all readers of the same query.
//!
//! A response depends only on the query, the caller's permissions and the [`StateVersion`] of the
//! state. So thousands of readers that wake together need one encoding. The cache is bounded by
//! entries and bytes.

use std::convert::Infallible;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use callboard_cluster::acl::{Grounds, MissingPermission};
use callboard_proto::Index;
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::response::byte_cache::{ByteCache, byte_cache, store};
use crate::response::row_list::RowList;

/// The maximum number of queries in each cache.
const QUERIES_MAX: usize = 4096;
/// The maximum size of all responses, in bytes, besides the room for the catalog.
const BYTES_MAX: usize = 64 << 20;

/// The cache.
pub(crate) struct ResponseCache {
    responses: ByteCache<String, Arc<Entry>>,
    hasher: RandomState,
    /// The hashes of the queries of cached reads.
    asked: Cache<u64, ()>,
}

impl Default for ResponseCache {
    fn default() -> ResponseCache {
        let responses = byte_cache(QUERIES_MAX, BYTES_MAX);
        ResponseCache {
            responses,
            hasher: RandomState::new(),
            asked: Cache::new(QUERIES_MAX),
        }
    }
}

/// The latest response to one query.
#[derive(Default)]
struct Entry {
    latest: Mutex<Option<(StateVersion, SharedResponse)>>,
    /// Held while a response is encoded, so that it is encoded once. The other readers wait for it
    /// without occupying a thread.
    encoding: tokio::sync::Mutex<()>,
    /// Whether a response was encoded since the last [`ResponseCache::free_unchanged`].
    has_changed: AtomicBool,
}

impl Entry {
    fn at(&self, age: StateVersion) -> Option<SharedResponse> {
        let latest = self.latest.lock();
        let (at, answer) = latest.as_ref()?;
        (*at == age).then(|| answer.clone())
    }

    /// The response with its index, if only ordinary writes lead from it to `age`.
    fn before(&self, age: StateVersion) -> Option<(Index, SharedResponse)> {
        let latest = self.latest.lock();
        let (at, answer) = latest.as_ref()?;
        let is_earlier = at.restore_generation == age.restore_generation && at.index < age.index;
        is_earlier.then(|| (at.index, answer.clone()))
    }
}

/// A response for several callers.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedResponse {
    pub(crate) body: Bytes,
    /// The permission for lack of which rows were left out.
    pub(crate) left_out: Option<MissingPermission>,
    pub(crate) sharing: Arc<Sharing>,
}

/// What the readers of a response share besides its body.
#[derive(Debug, Default)]
pub(crate) struct Sharing {
    /// Tells which callers may get the response, unless their permissions are part of its key.
    pub(crate) grounds: Grounds,
    /// Set by the first blocked reader that needs it.
    pub(crate) body_hash: OnceLock<u64>,
    /// The body by rows, if the next response can be made from them.
    pub(crate) rows: Option<RowList>,
}

/// The age of a response: the generation of states, which a restore increments, and the index in
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateVersion {
    pub(crate) restore_generation: u64,
    pub(crate) index: Index,
}

impl ResponseCache {
    /// Returns whether a cached read asked this before, and remembers it.
    pub(crate) fn was_asked(&self, key: &impl Hash) -> bool {
        let hash = self.hasher.hash_one(key);
        let was_asked = self.asked.get(&hash).is_some();
        if !was_asked {
            self.asked.insert(hash, ());
        }
        was_asked
    }

    /// Frees the responses that have not changed since the last call. Freeing the others too would
    /// have all busy services encoded anew at once.
    pub(crate) fn free_unchanged(&self) {
        self.responses
            .retain(|_, (entry, _)| entry.has_changed.swap(false, Relaxed));
    }

    /// Lets the cache hold a catalog of this size in addition. A response that is evicted between
    /// two changes must be encoded as a whole.
    pub(crate) fn make_room_for(&self, catalog_bytes: usize) {
        // In steps, because a change of the capacity locks the cache.
        let capacity = (BYTES_MAX + catalog_bytes).next_multiple_of(1 << 20) as u64;
        if self.responses.capacity() != capacity {
            self.responses.set_capacity(capacity);
        }
    }

    /// The response to a query at an age. If it is not in the cache, awaits `encode`, which gets any
    /// earlier response with its index.
    pub(crate) async fn get<F: Future<Output = SharedResponse>>(
        &self,
        key: &str,
        age: StateVersion,
        encode: impl FnOnce(Option<(Index, SharedResponse)>) -> F,
    ) -> SharedResponse {
        let Ok((entry, _)) = self
            .responses
            .get_or_insert_with(key, || Ok::<_, Infallible>(Default::default()));
        if let Some(answer) = entry.at(age) {
            return answer;
        }

        let _encoding = entry.encoding.lock().await;
        if let Some(answer) = entry.at(age) {
            return answer;
        }
        let answer = encode(entry.before(age)).await;
        entry.has_changed.store(true, Relaxed);

        let mut latest = entry.latest.lock();
        // A reader of an older state must not replace a newer response.
        if latest.as_ref().is_none_or(|(at, _)| *at < age) {
            *latest = Some((age, answer.clone()));
            // A huge response counts as half of the cache, so that it is stored: a copy for each
            // reader would take more memory.
            let rows = answer.sharing.rows.as_ref().map_or(0, RowList::overhead);
            let size = key.len() + answer.body.len() + answer.sharing.grounds.size() + rows;
            let size = size.min(BYTES_MAX / 2);
            store(&self.responses, key.to_owned(), entry.clone(), size);
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn get(
        cache: &ResponseCache,
        key: &str,
        age: StateVersion,
        encode: impl FnOnce() -> SharedResponse,
    ) -> SharedResponse {
        let answer = cache.get(key, age, |_| async { encode() });
        answer.now_or_never().expect("no other reader encodes")
    }

    #[test]
    fn an_answer_is_encoded_once_per_index() {
        let answers = ResponseCache::default();
        let mut encoded = 0;
        let mut ask = |index: u64| {
            get(
                &answers,
                "q",
                StateVersion {
                    restore_generation: 0,
                    index: Index(index),
                },
                || {
                    encoded += 1;
                    SharedResponse {
                        body: Bytes::from(index.to_string()),
                        ..SharedResponse::default()
                    }
                },
            )
            .body
        };
        assert_eq!(ask(1), "1");
        assert_eq!(ask(1), "1");
        assert_eq!(ask(2), "2");
        assert_eq!(ask(1), "1");
        assert_eq!(ask(2), "2");
        assert_eq!(encoded, 3);
    }

    #[test]
    fn entries_and_bytes_are_bounded_and_the_newest_response_is_shared() {
        let age = StateVersion {
            restore_generation: 0,
            index: Index(1),
        };
        for (size, entries_max) in [(10, QUERIES_MAX), (BYTES_MAX / 8, 8), (BYTES_MAX + 1, 2)] {
            let cache = ResponseCache::default();
            let body = Bytes::from(vec![0; size]);
            for query in 0..2 * QUERIES_MAX {
                get(&cache, &query.to_string(), age, || SharedResponse {
                    body: body.clone(),
                    ..SharedResponse::default()
                });
                get(&cache, &query.to_string(), age, || {
                    panic!("query {query} of {size} bytes is encoded twice")
                });
            }
            assert!(cache.responses.len() <= entries_max, "{size}");
            cache.free_unchanged();
            assert!(!body.is_unique(), "new responses are freed");
            cache.free_unchanged();
            assert!(body.is_unique(), "the cache still holds a body");
        }
    }
}
