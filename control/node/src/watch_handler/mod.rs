//! The watches of the configuration, each of which runs a program or sends an HTTP request for
//! every change. `callboard_common::watch` has their queries.

mod definition;
mod handler;

pub use definition::WatchDefinition;
pub use handler::{Handler, HandlerError};
