//! Replicates the global entries of the primary datacenter, and promotes another one.
//!
//! The leader of a secondary sends the primary hashes of what it has. The primary responds as soon
//! as something differs, so replication keeps no log. Facts, such as the deletion of a token, go
//! both ways before any entry is replaced.

mod difference;
mod facts;
mod handle;
mod message;
mod primary;
mod promotion;
mod secondary;

pub use facts::RestoreEffect;
pub use handle::{Replication, ReplicationStatus};
pub use promotion::Promotion;
