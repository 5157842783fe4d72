//! Watches that run a handler for each change: the key `watches` of the configuration, and the
//! command `watch`.
//!
//! Both use `query`, the blocking query of each type, and `progress`, which decides what counts as
//! a change. `handler` runs the programs and sends the HTTP requests of the watches in the
//! configuration.

mod definition;
mod handler;
mod progress;
mod query;

pub use definition::WatchDefinition;
pub use handler::{Handler, HandlerError};
pub use progress::{Progress, ROUND_MIN, pause};
pub use query::{Found, Query, QueryError, Type};
