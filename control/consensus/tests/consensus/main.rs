//! Tests of the Raft engine through its public interface: one server, a cluster, and a disk that
//! hangs.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod common;
mod hanging_disk;
mod single;
