//! The control node: it holds the registry and speaks Consul's HTTP API, DNS and command line.
//!
//! From the outside in:
//!
//! - [`cli`] parses the command line, [`config`] the settings, [`listen`] binds sockets, [`server`] starts every part.
//! - [`http`] and [`dns`] answer clients; [`console`] is the embedded web page; [`acl`] decides what a token may do.
//! - [`cluster`] is the only way to the registry: propose a command, query a state. It applies committed commands to
//! - [`registry`], the pure, deterministic state. Its changes wake blocked readers through [`watch`].
//! - [`check`] runs health checks, [`session`] expires sessions, [`connect`] is the certificate authority of the mesh,
//!   [`event`] delivers user events, [`exec`] runs remote commands where the settings allow it.
//! - [`change_log`] records what changed lately, [`explain`] says whom a client would call, `traffic` who calls whom.
//! - [`query`] evaluates prepared queries, [`gateway`] finds the services behind gateways, [`snapshot`] reads and
//!   writes archives of a registry.
//! - `mask` hides secrets in texts that are shown, `printable` escapes control characters, `private_files` writes files
//!   that only their owner can read, `text_encoding` decodes the text of files.
//! - [`watch_handler`] runs a program or sends a request when something has changed.
//! - [`local_state`] keeps what is registered with this agent, and writes it again when the registry lost it.
//! - [`config_services`] registers services from configuration files, [`reload`] reads the files again, [`log_stream`]
//!   serves the log over HTTP, [`tls`] holds certificates, [`telemetry`] metrics.
//!
//! Nothing imports `server` or `cli`. No module below `server` sees [`config::Config`]. The registry imports only
//! `callboard-proto`.

#[doc = include_str!("../docs/command-line.md")]
pub mod command_line {}

pub mod acl;
mod api_target;
pub mod change_log;
pub mod check;
mod child_process;
pub mod cli;
mod client_connections;
pub mod cluster;
pub mod config;
pub mod config_services;
pub mod connect;
pub mod console;
pub mod dns;
pub mod error;
pub mod event;
pub mod exec;
pub mod explain;
pub mod gateway;
#[cfg(test)]
mod generated_page;
pub mod host_info;
pub mod http;
pub mod identity;
pub mod listen;
pub mod local_state;
mod log_file;
pub mod log_stream;
mod mask;
mod printable;
mod private_files;
pub mod query;
pub mod registry;
pub mod reload;
mod self_wake;
pub mod server;
mod service_manager;
pub mod session;
mod settings;
pub mod snapshot;
pub mod telemetry;
mod text_encoding;
mod timings;
pub mod tls;
mod traffic;
mod ttl_timers;
pub mod watch;
pub mod watch_handler;
pub mod xds;

pub use error::Error;
