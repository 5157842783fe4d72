//! The command line against a running control node: output and exit codes.
//!
//! `run` runs a command and checks what it prints; the other files are grouped by commands. `page`
//! runs every command once for the conformance page.

mod acl;
mod agent_watches;
mod basics;
mod bridge;
mod calls;
mod completion;
mod config_apply;
mod datacenters;
mod doctor;
mod exec;
mod exit_codes;
mod facade;
mod failures;
mod history;
mod import_consul;
mod init;
mod lock;
mod mesh;
mod migrate;
mod mistakes;
mod nodes;
mod operators;
mod page;
mod resolve;
mod round_trip;
mod run;
mod scheduled_snapshots;
mod shop;
mod site;
mod status;
mod tasks;
mod terminal;
mod top;
mod watch;
