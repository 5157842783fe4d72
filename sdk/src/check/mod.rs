//! Health probes: how a check determines the health of something, and when its status changes.
//!
//! A `runner` runs the check of a definition periodically; [`probe`](fn@probe) runs one once.
//! Parts:
//!
//! - pure: `schedule` (when a check runs, and how many results in a row count), `limits` (service
//!   quality), `output` and `redirect`;
//! - one file per kind: `http`, `tcp`, `udp`, `grpc` and `h2ping`;
//! - below them: `dial` (addresses, connections), `tls`, `http2`, and `process_usage` (memory and
//!   CPU);
//! - what every kind returns: a `response` or an `error`.
//!
//! Knows neither the registry nor its client: control nodes, sidecars and applications decide what
//! happens with a result.

mod agent_tls;
mod dial;
mod error;
mod grpc;
mod h2ping;
mod http;
mod http2;
mod limits;
mod output;
mod probe;
mod process_usage;
mod redirect;
mod response;
mod runner;
mod schedule;
mod tcp;
mod tls;
mod udp;

#[cfg(test)]
mod probe_tests;

pub use agent_tls::Source;
pub use error::describe_io;
pub use limits::Quality;
pub use output::clip;
pub use probe::{Context, Report, probe, timeout};
pub use runner::{CheckResult, News, NotRun, Runner};
