//! The reads that clients have repeated lately, each with its last response. Used by `repeated_read`.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use callboard_cluster::acl::Secret;
use callboard_proto::Index;
use callboard_proto::api::query::Consistency;
use callboard_registry::Registry;
use http::HeaderMap;
use parking_lot::RwLock;

use crate::question::StreamedQuery;

/// The most reads that are kept until the next clearing.
const READS_MAX: usize = 512;

/// The reads, by the hash of their target and token.
pub(crate) struct KeptReads {
    reads: RwLock<HashMap<u64, Arc<KeptRead>>>,
    /// Hashes of recent answers, so that a read that comes only once is not kept.
    answered: [AtomicU64; READS_MAX],
    hasher: RandomState,
}

/// A read and its last response.
pub(crate) struct KeptRead {
    /// The index of its route.
    pub(crate) route: usize,
    pub(crate) target: Box<str>,
    /// The decoded path.
    pub(crate) path: String,
    pub(crate) consistency: Consistency,
    pub(crate) question: StreamedQuery,
    /// The fingerprint of the caller's permissions.
    pub(crate) rights: Option<Box<str>>,
    pub(crate) restore_generation: u64,
    pub(crate) registry_index: Index,
    /// The index of the question.
    pub(crate) index: Index,
    /// Whether a leader was known, and the time since the last contact with it.
    pub(crate) contact: (bool, Duration),
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Default for KeptReads {
    fn default() -> KeptReads {
        let answered = [const { AtomicU64::new(0) }; READS_MAX];
        KeptReads { reads: RwLock::default(), answered, hasher: RandomState::new() }
    }
}

impl KeptReads {
    pub(crate) fn key(&self, target: &str, token: Option<&Secret>) -> u64 {
        self.hasher.hash_one((target, token.map(Secret::hash)))
    }

    /// The read with this target and token.
    pub(crate) fn find(&self, target: &str, token: Option<&Secret>) -> Option<Arc<KeptRead>> {
        self.reads.read().get(&self.key(target, token)).filter(|read| *read.target == *target).cloned()
    }

    /// Notes an answer; returns whether the same was given a moment ago.
    pub(crate) fn is_repeated(&self, key: u64, index: Index) -> bool {
        let answer = key ^ index.0;
        self.answered[key as usize % READS_MAX].swap(answer, Relaxed) == answer
    }

    /// Keeps a read if there is room.
    pub(crate) fn keep(&self, key: u64, read: KeptRead) {
        let mut reads = self.reads.write();
        if reads.len() < READS_MAX || reads.contains_key(&key) {
            reads.insert(key, Arc::new(read));
        }
    }

    /// Frees all reads.
    pub(crate) fn clear(&self) {
        *self.reads.write() = HashMap::new();
    }
}

impl KeptRead {
    /// Whether the response is that of a state.
    pub(crate) fn is_current(&self, registry: &Registry) -> bool {
        registry.restore_generation() == self.restore_generation
            && (registry.index() == self.registry_index || self.question.index(registry) == self.index)
    }
}
