//! The fencing token: a number that distinguishes a new holder of a lock from earlier ones.
//!
//! It is the `ModifyIndex` of the key when the lock was acquired, read from a confirmed leader
//! while the lock is held. Every later holder has a higher one, because the key is modified when it
//! is unlocked and when it is locked again, and the index of writes only grows. `LockIndex` counts
//! how often the key was locked, but starts again when the key is deleted (as by sessions with
//! behaviour `delete`), so it is only shown.

use std::fmt;

use callboard_proto::Index;
use callboard_proto::api::kv::KvShown;

/// Orders the holders of a lock: later ones have higher tokens. Send it with every write to what
/// the lock protects, which must refuse tokens lower than the highest it has seen.
///
/// Tokens grow as long as the registry keeps its data. After a loss of data the index starts again,
/// and new holders are refused, which is the safe side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken {
    index: Index,
    taken: u64,
}

impl FencingToken {
    pub(super) fn of(row: &KvShown) -> Self {
        Self {
            index: row.modify_index,
            taken: row.lock_index,
        }
    }

    /// Returns the token as a number.
    #[must_use]
    pub fn as_u64(self) -> u64 {
        self.index.0
    }

    /// Returns how often the key was locked since it was created.
    #[must_use]
    pub fn lock_index(self) -> u64 {
        self.taken
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.index.fmt(f)
    }
}
