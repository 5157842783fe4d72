//! The commands that are clients of a node, one file or directory each.
//!
//! This crate is internal to the program `callboard`: its items can change in any version.
//!
//! This crate owns the command line, the output and the exit codes. It reaches a running node only
//! through its HTTP API, and the other end may be Consul or another release. The binary adds the
//! commands that need the insides of a node, such as `agent`, `import` and `data-dir`.
//!
//! # The way of a command
//!
//! 1. [`Invocation`] converts flags in the style of Go (`go_flags.rs`), and parses them with the
//!    definition in `command.rs`.
//! 2. `command.rs` asks for a confirmation if the command has one (`confirm.rs`), and calls its `run`.
//! 3. That sends requests through `client.rs`, and prints through `output.rs` or `terminal.rs`.
//! 4. It returns an exit code, or a [`Failure`] whose [`Kind`] decides the code (`error.rs`).
//!
//! # Invariants
//!
//! - Data goes to standard output, and everything else to standard error.
//! - Errors are printed without secrets.
//! - Called as `consul`, the binary has Consul's exit codes.
//! - Where `-format json` prints a response, it keeps unknown fields (`responses.rs`).
//! - The doc comments of arguments are the help texts and the manual pages.

mod absent;
mod acl;
mod calls;
mod catalog;
mod certificate;
mod check_output;
mod client;
mod cluster;
mod command;
mod completion;
mod config_entry;
mod confirm;
mod connect;
mod connect_ca;
mod datacenter;
mod debug;
mod definition_file;
mod doctor;
mod enforcement;
mod envoy;
mod envoy_tls;
mod error;
mod event;
mod exec;
mod flags;
mod go_flags;
mod grpc;
mod grpc_address;
mod help;
mod history;
mod info;
mod init;
mod input;
mod intention;
mod inventory;
mod invocation;
mod keygen;
mod keyring;
mod kv;
mod lock;
mod login;
mod maint;
mod members;
mod monitor;
mod operator;
mod output;
mod pod_hook;
mod progress;
mod release;
mod report_source;
mod resolve;
mod responses;
mod rtt;
mod services;
mod session;
mod site;
mod snapshot;
mod status;
mod terminal;
mod tls;
mod top;
mod traffic_text;
mod unified_diff;
mod version;
mod watch;
mod yaml;

pub use client::{Api, ClientFlags, SourceFlags};
pub use command::{block_on, definition};
pub use confirm::Consent;
pub use error::{CommandResult, ExitCodes, Failure, Kind, PROBLEMS_FOUND};
pub use flags::listen;
pub use go_flags::rewrite as rewrite_go_flags;
pub use help::with_examples;
pub use input::{document_text, file_text};
pub use invocation::Invocation;
pub use kv::check_writable;
pub use output::{print_line, print_note};
pub use progress::{Progress, Unit};
