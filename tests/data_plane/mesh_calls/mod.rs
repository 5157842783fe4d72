//! How the members of a mesh find and call each other.

#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod alarms;
mod catalog;
mod declared;
mod pairs;
mod ports;
mod refusals;
mod stage;
mod tls;
mod token_files;
mod traefik;
mod verdicts;
mod visibility;
