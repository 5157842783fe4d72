//! Starts every part of a control node and stops it again.
//!
//! `start` runs the phases of a start: `prepare`, `node` and `duties`.
//!
//! The only module that sees the settings: `options` derives the options of each part from them,
//! `hooks` applies changed settings to the running node, `self_registration` keeps the node's own
//! catalog entries, `open_access` warns of what the settings leave open. `listen` binds the
//! sockets, and `watches` runs the watches of the configuration.

pub(crate) mod certificates;
mod consensus_runtime;
mod duties;
#[cfg(feature = "mimalloc")]
mod free_memory;
pub(crate) mod health_socket;
mod hooks;
mod initial_token;
pub mod listen;
pub(crate) mod log_file;
pub(crate) mod log_filter;
mod node;
mod open_access;
mod options;
mod port_report;
mod prepare;
mod process;
pub mod reload;
mod rotated_file;
mod self_registration;
pub(crate) mod service_manager;
mod settings;
mod start;
pub(crate) mod syslog;
#[cfg(test)]
mod tests;
mod token_files;
mod wan;
mod watches;

pub use process::{LogLevel, Process};
pub use start::{Departure, Server, reachable};
