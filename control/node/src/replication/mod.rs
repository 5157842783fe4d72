//! Replicates the global entries of the primary datacenter, and promotes another one.
//!
//! The leader of a secondary sends the primary hashes of what it has. The primary responds as soon as something differs,
//! so replication keeps no log, and also repairs what a restore or a former primary has changed.

mod difference;
mod handle;
mod message;
mod primary;
mod secondary;

pub use handle::{Replication, ReplicationStatus};
