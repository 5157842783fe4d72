//! Consul's HTTP API as types for requests and responses.
//!
//! One file per group of paths. [`decode`] parses bodies, [`query`] parses and writes query
//! strings, [`meta`] parses headers.

#[cfg(feature = "server")]
pub mod acl;
pub mod agent;
pub mod catalog;
pub mod check;
mod check_rules;
pub mod config;
pub mod connect;
pub mod coordinate;
pub mod decode;
#[cfg(feature = "server")]
pub mod discovery_chain;
pub mod event;
#[cfg(feature = "server")]
pub mod gateway;
pub mod health;
mod instance;
pub mod intention;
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
