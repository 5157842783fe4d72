//! Health probes: how a check determines the health of something, and when its status changes.
//!
//! A `runner` runs the check of a definition periodically; [`probe`](fn@probe) runs one once.
//! Parts:
//!
//! - pure: `schedule` (when a check runs, and how many results in a row count), `limits` (service
//!   quality), `alias`, `ttl`, `output` and `redirect`;
//! - one file per kind: `http`, `tcp`, `udp`, `grpc`, `h2ping`, `script` and `closure`;
//! - below them: `dial` (addresses, connections), `tls`, `http2`, `process_group`, and `process`
//!   (memory and CPU);
//! - what every kind returns: a `response` or an `error`.
//!
//! Knows neither the registry nor its client: control nodes, sidecars and applications decide what
//! happens with a result.

mod agent_tls;
#[doc(hidden)]
pub mod alias;
mod closure;
mod dial;
mod error;
mod grpc;
mod h2ping;
mod http;
mod http2;
#[doc(hidden)]
pub mod limits;
#[cfg(unix)]
#[doc(hidden)]
pub mod open_files;
#[doc(hidden)]
pub mod output;
mod probe;
#[cfg(unix)]
#[doc(hidden)]
pub mod process_group;
mod process_usage;
mod redirect;
mod response;
mod runner;
#[doc(hidden)]
pub mod schedule;
#[cfg(unix)]
mod script;
mod tcp;
mod tls;
#[doc(hidden)]
pub mod ttl;
mod udp;

#[cfg(test)]
mod probe_tests;

pub use probe::{Context, Report, probe};

// Internals, public for the other crates of this workspace and for programs written for earlier
// releases.
#[doc(hidden)]
pub use self::{
    closure::Closure,
    probe::{probe_with_cause, timeout},
    runner::{CheckResult, News, NotRun, Runner},
};
#[doc(hidden)]
pub use crate::compat::check::*;

/// The memory and CPU usage of a process, and which process listens on a port.
#[doc(hidden)]
pub mod process {
    pub use super::process_usage::{ProcessMonitor, Usage};
    #[doc(hidden)]
    pub use crate::compat::check_process::*;
    pub use crate::system::process::{ProcessError, Reading, listener, read};
}
