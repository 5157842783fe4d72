//! The command line of the binary: the client commands of `callboard-cli`, and those that need the
//! configuration or the server.

mod agent;
mod command;
mod healthcheck;
#[cfg(test)]
mod reference_tests;
mod validate;

pub use command::run;
