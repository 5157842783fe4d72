//! Conditions of writes to keys.

use callboard_proto::Index;
use callboard_proto::text::Text;
use serde::{Deserialize, Serialize};

/// The condition of a write to a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvCondition {
    /// None.
    Always,
    /// Only if this is the index of its last change; zero means that it must not exist.
    Cas(Index),
    /// Acquires the lock for a session.
    Acquire {
        /// The session.
        session: Text,
        /// The index of the state in which the proposer found no lock delay. If the key has
        /// changed since then, the proposer must check again: the registry has no clock,
        /// and the lock may have been lost meanwhile.
        seen: Index,
    },
    /// Releases the lock of a session.
    Release(Text),
}
