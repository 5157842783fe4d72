//! How the members of a mesh find and call each other.

#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod catalog;
mod declared;
mod pairs;
mod stage;
mod tls;
mod token_files;
mod traefik;
mod verdicts;
mod visibility;
