//! The application's copy of the registry, one immutable [`Snapshot`] per service, and what changed
//! between two.
//!
//! Holds data only: `watch` fetches it and keeps it in a file, `balance` picks among the endpoints.
//! [`Catalog::fixed`] replaces a registry in tests and where the endpoints are known beforehand.

mod change;
mod chunk;
mod columns;
mod members;
mod snapshot;

pub use change::Change;
pub use chunk::Member;
pub use members::Members;
pub use snapshot::Snapshot;

pub use crate::watch::fixed_catalog::Catalog;
#[doc(hidden)]
pub use crate::watch::last_good_file::{LastGood, Store, StoreError};
