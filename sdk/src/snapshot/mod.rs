//! The instances of a service at one moment, as an immutable [`Snapshot`], and what changed between
//! two snapshots.
//!
//! Holds data only: `watch` fetches it and keeps it in a file, `balance` picks among the endpoints.
//! Applications find these types in [`crate::watch`].

mod change;
mod chunk;
mod columns;
mod members;
mod service_snapshot;

pub use change::Change;
pub use chunk::Member;
pub use members::Members;
pub use service_snapshot::Snapshot;
