//! A key-value row.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::index::Index;
use crate::text::Text;

/// The maximum size of a value, in bytes.
pub const VALUE_MAX: usize = 512 * 1024;
/// The maximum length of a key, in bytes.
pub const KEY_MAX: usize = 4 * 1024;
/// The flags that mark a key as a lock, as Consul's Go client writes them.
pub const LOCK_FLAGS: u64 = 3_304_740_253_564_472_344;
/// The flags that mark the keys of a semaphore, as Consul's Go client writes them.
pub const SEMAPHORE_FLAGS: u64 = 16_210_313_421_097_356_768;

/// A stored key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvEntry {
    /// The key: any text. Slashes have no meaning to the store.
    pub key: Text,
    /// The value, any bytes.
    pub value: Arc<[u8]>,
    /// A number for use by clients.
    pub flags: u64,
    /// The session that holds the lock; empty when the key is not locked.
    pub session: Text,
    /// How often the lock was acquired.
    pub lock_index: u64,
    /// When the key was created.
    pub created: Index,
    /// When it last changed.
    pub modified: Index,
}

impl KvEntry {
    /// The entry that represents a missing key.
    #[must_use]
    pub fn absent(key: Text) -> KvEntry {
        KvEntry {
            key,
            value: Arc::from([]),
            flags: 0,
            session: Text::default(),
            lock_index: 0,
            created: Index::ZERO,
            modified: Index::ZERO,
        }
    }

    /// The row with an empty value.
    #[must_use]
    pub fn without_value(&self) -> Arc<KvEntry> {
        Arc::new(KvEntry {
            value: Arc::from([]),
            ..self.clone()
        })
    }
}
