//! The command line of the binary: the client commands of `callboard-cli`, and the two that read
//! the configuration.

mod agent;
mod command;
#[cfg(test)]
mod reference_tests;
mod validate;

pub use command::run;
