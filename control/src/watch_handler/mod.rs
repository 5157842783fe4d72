//! Watches that run a handler for each change: the key `watches` of the configuration, and the command `watch`.
//!
//! Both use `query`, the blocking query of each type, and `progress`, which decides what counts as a change. `runner`
//! runs the watches of the configuration in the agent, and `handler` their programs and HTTP requests.

mod handler;
mod progress;
mod query;
mod runner;

pub use handler::Handler;
pub(crate) use progress::{Progress, ROUND_MIN, pause};
pub(crate) use query::{Found, Query, QueryError, Type};
pub use runner::WatchDefinition;
pub(crate) use runner::Watches;
