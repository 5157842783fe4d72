//! The command line of the binary: the client commands of `callboard-cli`, and those that need the
//! configuration or the server.

mod agent;
mod bridge;
mod command;
mod data_dir;
mod healthcheck;
mod migrate;
#[cfg(test)]
mod reference_tests;
mod remote;
mod validate;

pub use command::run;
