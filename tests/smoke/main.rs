//! Walks the README with real processes: a cluster of three servers, curl's requests and DNS, the
//! sidecar, the SDK, and a lost leader.
//!
//! This is the part of the suites that `cargo test` runs. It needs no other software, and shows that
//! the parts work together. Corner cases belong to the suites of `cargo verify`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod lost_leader;
mod registry;
mod responses;
mod sdk;
mod sidecar;
