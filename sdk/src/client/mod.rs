//! The client, and the registry's API.
//!
//! [`Client`] shares one connection to the registry, one watch per service and the background
//! tasks, and ends them together. The registry's API is grouped as in Consul's clients:
//! `client.kv().get(…)`, `client.catalog().services(…)`.

// The documentation of `Client` lists its methods in the order of these modules: the everyday ones
// first.
pub(crate) mod handle;

mod register;
mod service;

mod locks;

mod groups;

#[cfg(feature = "tls")]
pub(crate) mod acme;
mod agent;
mod base;
mod call_source;
mod calls_by_name;
mod catalog;
mod config_entry;
mod event;
mod health;
mod kv;
#[cfg(feature = "tls")]
mod mesh;
#[cfg(feature = "tls")]
mod own_certificate;
mod rate_limit;
mod raw;
mod session;
mod stats;
mod status;
pub(crate) mod traffic;
mod typed;
mod watched_services;

pub use agent::AgentApi;
pub use catalog::CatalogApi;
pub use config_entry::ConfigEntryApi;
pub use event::{EventApi, EventFilter};
pub(crate) use handle::Client;
pub use health::HealthApi;
pub use kv::KvApi;
pub use raw::RawApi;
pub use session::SessionApi;
pub use stats::ClientStats;
pub use status::StatusApi;
pub use typed::Versioned;

pub use crate::registry::{KvPut, KvRemove, Read};
