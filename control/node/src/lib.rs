//! The parts of a control node other than the HTTP API and xDS.
//!
//! - [`local_state`] keeps what is registered with this agent, and writes it again when the
//!   registry has lost it. [`config_services`] adds the services of the configuration files.
//! - [`check`] runs health checks, [`session`] expires sessions, and [`connect`] is the CA of the
//!   mesh. [`presence_loss`] expires the checks and sessions of a process that has ended.
//! - [`dns`] serves DNS, [`event`] delivers user events, and [`exec`] runs remote commands where
//!   the settings allow it.
//! - [`catalog`] has the views of the registry that the HTTP API, DNS, xDS and the command line
//!   share.
//! - [`change_log`] records recent changes, [`traffic`] which services call each other, and
//!   [`telemetry`] metrics.
//! - [`problems`] judges what needs attention, for `status`, `doctor`, the console and a metric.
//! - [`jwks`] and [`kubernetes`] ask the other systems that a login depends on.
//! - [`watch_handler`] runs a program or sends a request after a change, and [`log_stream`] serves
//!   the log.

pub mod api_target;
pub mod bridge;
pub mod catalog;
pub mod change_log;
pub mod check;
pub mod config_services;
pub mod connect;
pub mod consul_data;
pub mod copies;
pub mod datacenter_report;
pub mod dns;
pub mod event;
pub mod exec;
pub mod history;
pub mod host;
pub mod jwks;
pub mod kubernetes;
pub mod local_state;
pub mod log_stream;
mod presence;
pub mod presence_loss;
pub mod problems;
pub mod replication;
pub mod scheduled_snapshots;
pub mod session;
pub mod telemetry;
pub mod text;
pub mod traffic;
pub mod watch_handler;
