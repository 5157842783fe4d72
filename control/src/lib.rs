//! The control node: it holds the registry and speaks Consul's HTTP API, DNS and command line.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! This crate reads the settings ([`config`]), starts and stops every part ([`server`]), and
//! completes the command line ([`cli`]). The parts are crates of their own, which do not see the
//! settings:
//!
//! | Crate | Contains | Uses |
//! | --- | --- | --- |
//! | `callboard-api` ([`http`]) | Consul's HTTP API, change streams, the console | node, migrate, release |
//! | `callboard-xds` ([`xds`]) | the xDS server | node |
//! | `callboard-node` | health checks, local state, sessions, the CA, DNS, events, telemetry | cluster, diagnosis |
//! | `callboard-migrate` | import, export and the bridge to Consul | node |
//! | `callboard-release` | guarded releases of services | node |
//! | `callboard-cli` | the commands that are clients of a node | diagnosis, registry |
//! | `callboard-diagnosis` | the judges of problems and of calls | common |
//! | `callboard-common` | what a node and the command line share | process |
//! | `callboard-process` | child processes, open files and the journal, shared with the sidecar | |
//! | `callboard-cluster` ([`cluster`]) | membership, RPC, access control, TLS, waiting for changes | registry, consensus, common |
//! | `callboard-registry` ([`registry`]) | the deterministic state machine, snapshots, prepared queries | |
//!
//! # The life of a node
//!
//! `cli/agent.rs` loads the [`config::Config`], sets up the log and binds the sockets.
//! [`server::Server::start`] then opens the registry, builds the parts, joins the cluster, and
//! serves clients last. Most background tasks are started in `server/duties.rs`.
//! [`server::Server::run`] waits for a signal or a failure, and stops the tasks before the log.
//!
//! Settings are validated as a whole before anything starts or is reloaded, so an invalid file
//! changes nothing.

#[doc = include_str!("../docs/command-line.md")]
pub mod command_line {}

pub mod cli;
pub mod config;
pub mod error;
#[cfg(test)]
mod generated_page;
pub mod server;

pub use callboard_api::console;
#[doc(inline)]
pub use callboard_cluster::acl;
pub use callboard_cluster::{identity, tls, watch};
pub use callboard_diagnosis::explain;
pub use callboard_node::catalog::gateway;
pub use callboard_node::host::info as host_info;
pub use callboard_node::{
    change_log, connect, definitions::config_services, dns, event, exec, health::check,
    health::session, local_state, telemetry, telemetry::log_stream, watch_handler,
};
pub use callboard_registry::prepared_query as query;
pub use error::Error;
pub use server::{listen, reload};
pub use {
    callboard_api as http, callboard_cluster as cluster, callboard_registry as registry,
    callboard_xds as xds,
};
