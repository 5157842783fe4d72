//! The settings of `quick_cache` for caches of response bodies, which are bounded by bytes and by
//! entries.

use std::hash::Hash;

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

/// A cache whose values come with their size in bytes. A value that would take nearly all of it is
/// not stored.
pub(crate) type ByteCache<K, V> = Cache<K, (V, usize), BySize>;

/// Weighs an entry by its size. The minimum weight bounds the number of entries.
#[derive(Debug, Clone)]
pub(crate) struct BySize {
    min: usize,
}

impl<K, V> Weighter<K, (V, usize)> for BySize {
    fn weight(&self, _: &K, (_, size): &(V, usize)) -> u64 {
        self.min.max(*size) as u64
    }
}

/// Creates an empty cache.
pub(crate) fn byte_cache<K: Eq + Hash, V: Clone>(
    entries_max: usize,
    bytes_max: usize,
) -> ByteCache<K, V> {
    let mut options = OptionsBuilder::new();
    // One shard, because a value must fit into its shard. Readers share the lock.
    options
        .shards(1)
        .estimated_items_capacity(entries_max)
        .weight_capacity(bytes_max as u64);
    let options = options.build().expect("both capacities are set");
    let weighter = BySize {
        min: bytes_max / entries_max,
    };
    Cache::with_options(
        options,
        weighter,
        DefaultHashBuilder::default(),
        DefaultLifecycle::default(),
    )
}

/// Inserts or replaces a value, and evicts only other entries to make room.
pub(crate) fn store<K: Clone + Eq + Hash, V: Clone>(
    cache: &ByteCache<K, V>,
    key: K,
    value: V,
    size: usize,
) {
    cache.insert(key.clone(), (value.clone(), size));
    // A full cache may evict the very entry that grew, but it always makes room for an unknown key.
    if !cache.contains_key(&key) {
        cache.remove(&key);
        cache.insert(key, (value, size));
    }
}
