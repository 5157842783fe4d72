//! `callboard-sidecar docker`: registers the containers of one host by their labels.
//!
//! `engine` reads from Docker, and `follow` keeps the list of each running `container` current.
//! `labels`, `address` and `check` turn one into an `instance` for each labelled port;
//! they are pure. `run` starts a task for each `registration`, and `leftovers` removes the rows that
//! have none. `refusals` tells the registry which containers it lacks.

mod address;
mod check;
mod container;
mod engine;
mod flags;
mod follow;
mod instance;
mod labels;
mod leftovers;
mod refusals;
mod registration;
mod run;
mod signals;
#[cfg(test)]
mod tests;

pub use flags::DockerFlags;
pub use run::register_containers;
