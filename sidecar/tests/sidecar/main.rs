//! Tests of the sidecar, as a library and as a process, with instances and a control node in this
//! process.
//!
//! Tests with a real control node are in `tests/data_plane` of the workspace.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod by_name;
mod common;
mod delivery;
mod docs;
mod edge;
mod exchanges;
mod far;
mod faults;
mod head_time;
mod http;
mod http2;
mod inbound;
mod memory;
mod outbound;
mod outcomes;
mod process;
mod raw;
mod registration;
mod reload;
mod request_forms;
mod seen;
mod stop;
mod streams;
mod summaries;
mod traces;
