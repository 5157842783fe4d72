//! The queries of watches, for the key `watches` of the configuration and for the command `watch`.
//!
//! `query` has the blocking query of each type, and `progress` decides what counts as a change.

mod progress;
mod query;

pub use progress::{Progress, ROUND_MIN, pause};
pub use query::{Found, Query, QueryError, Type};
