//! Replicates the global entries of the primary datacenter, and promotes another one.
//!
//! The leader of a secondary sends the primary hashes of what it has. The primary responds as soon
//! as something differs, so replication keeps no log.
//!
//! A *federation* is a primary with its secondaries. Its *facts* record which datacenters belong to
//! it and what was revoked, such as the deletion of a token. Facts go both ways, before any entry
//! is replaced, so that an older state cannot bring a revoked entry back.
//!
//! A round begins in `secondary`, goes as a `message` to `primary`, and returns with a
//! `difference`, which `handle` writes.

mod difference;
mod error;
mod facts;
mod handle;
mod message;
mod primary;
mod promotion;
mod restore_effect;
mod secondary;

pub use error::{ChangeError, UnfitDatacenter};
pub use handle::{Replication, ReplicationStatus};
