//! Consul's HTTP API as types for requests and responses.
//!
//! One file per group of paths. [`decode`] parses bodies, [`query`] parses and writes query
//! strings, [`meta`] parses headers.

#[cfg(feature = "server")]
pub mod acl;
pub mod acme;
pub mod agent;
pub mod catalog;
pub mod check;
mod check_rules;
pub mod connect;
pub mod coordinate;
pub mod decode;
pub mod event;
pub mod health;
mod instance;
pub mod known_process;
pub mod kv;
pub mod limits;
pub mod loose;
pub mod meta;
mod newer_fields;
#[cfg(feature = "server")]
pub mod operator;
mod port_list;
#[cfg(feature = "server")]
pub mod prepared;
pub mod proxy;
pub mod query;
#[cfg(feature = "server")]
pub mod release;
pub mod session;
pub mod sidecar;
mod synonyms;
pub mod traffic;
#[cfg(feature = "server")]
pub mod txn;
mod unused_fields;
pub mod valid;
pub mod watched_entry;

// Config entries build on this module, so their bodies are defined above it. Only their paths are
// here.
pub use crate::config_api::{config, intention};
#[cfg(feature = "server")]
pub use crate::{config_api::gateway, config_entry::discovery_chain};
