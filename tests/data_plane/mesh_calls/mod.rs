//! How the members of a mesh find and call each other.

#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod catalog;
mod pairs;
mod stage;
mod tls;
mod traefik;
mod verdicts;
