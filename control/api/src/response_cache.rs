//! Encoded answers, shared by all readers of the same query.
//!
//! An answer depends only on the query, the caller's permissions and the [`AnswerAge`] of the state. So thousands of readers
//! that wake together need one encoding. The cache is bounded by entries and bytes.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use callboard_proto::Index;
use parking_lot::Mutex;
use twox_hash::XxHash3_64;

const SHARDS: usize = 16;
/// The most queries in one shard.
const QUESTIONS_MAX: usize = 256;
/// The most queries that are remembered as asked before.
const ASKED_MAX: usize = 4096;
/// The most bytes in one shard.
const BYTES_MAX: usize = 4 << 20;

/// The cache.
#[derive(Default)]
pub(crate) struct ResponseCache {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
    /// The hashes of the queries of cached reads.
    asked: Mutex<HashSet<u64>>,
}

#[derive(Default)]
struct Shard {
    answers: HashMap<Box<str>, Arc<Entry>>,
    bytes: usize,
}

/// The latest answer to one query. The lock is held while it is encoded, so that it is encoded once.
#[derive(Default)]
struct Entry {
    latest: Mutex<Option<(AnswerAge, SharedAnswer)>>,
}

/// An answer for all callers with the same permissions, which are part of the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SharedAnswer {
    pub(crate) body: Bytes,
    /// Whether rows were left out by access control.
    pub(crate) left_out: bool,
}

/// The age of an answer: the generation of states, which a restore increments, and the index in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnswerAge {
    pub(crate) restore_generation: u64,
    pub(crate) index: Index,
}

impl ResponseCache {
    /// Returns whether a cached read asked this before, and remembers it.
    pub(crate) fn was_asked(&self, question: &impl Hash) -> bool {
        let mut asked = self.asked.lock();
        if asked.len() >= ASKED_MAX {
            asked.clear();
        }
        !asked.insert(self.hasher.hash_one(question))
    }

    /// Frees all answers.
    pub(crate) fn clear(&self) {
        self.shards.iter().for_each(|shard| *shard.lock() = Shard::default());
    }

    /// The answer to a query at an age; encodes it if it is not in the cache.
    pub(crate) fn get(&self, question: &str, age: AnswerAge, encode: impl FnOnce() -> SharedAnswer) -> SharedAnswer {
        let shard = &self.shards[XxHash3_64::oneshot(question.as_bytes()) as usize % SHARDS];
        let entry = {
            let mut shard = shard.lock();
            match shard.answers.get(question) {
                Some(entry) => entry.clone(),
                None => {
                    if shard.answers.len() >= QUESTIONS_MAX || shard.bytes > BYTES_MAX {
                        shard.answers.clear();
                        shard.bytes = 0;
                    }
                    shard.answers.entry(question.into()).or_default().clone()
                }
            }
        };
        let mut latest = entry.latest.lock();
        match &*latest {
            Some((at, body)) if *at == age => return body.clone(),
            // A reader of an older state must not replace a newer answer.
            Some((at, _)) if *at > age => return encode(),
            _ => {}
        }
        let body = encode();
        let before = latest.replace((age, body.clone())).map_or(0, |(_, old)| old.body.len());
        drop(latest);
        let mut shard = shard.lock();
        shard.bytes = (shard.bytes + body.body.len()).saturating_sub(before);
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_encoded_once_per_index() {
        let answers = ResponseCache::default();
        let mut encoded = 0;
        let mut ask = |index: u64| {
            answers
                .get("q", AnswerAge { restore_generation: 0, index: Index(index) }, || {
                    encoded += 1;
                    SharedAnswer { body: Bytes::from(index.to_string()), left_out: false }
                })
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
    fn memory_is_bounded() {
        let answers = ResponseCache::default();
        for question in 0..100_000 {
            let age = AnswerAge { restore_generation: 0, index: Index(1) };
            let answer = || SharedAnswer { body: Bytes::from_static(b"0123456789"), left_out: false };
            answers.get(&question.to_string(), age, answer);
        }
        let held: usize = answers.shards.iter().map(|shard| shard.lock().answers.len()).sum();
        assert!(held <= SHARDS * QUESTIONS_MAX);
    }
}
