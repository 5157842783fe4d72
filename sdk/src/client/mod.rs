//! The client: one handle to the registry, from which everything else is obtained.
//!
//! [`Client`] shares one connection to the registry, one watch per service and the background
//! tasks, and ends them together. The requests of the HTTP API are methods of it, one file per part
//! of the API.

mod agent;
mod base;
mod call_source;
mod catalog;
mod event;
mod handle;
mod kv;
mod locks;
#[cfg(feature = "tls")]
mod mesh;
#[cfg(feature = "tls")]
mod own_certificate;
mod rate_limit;
mod register;
mod requests;
mod service;
mod session;
mod traffic;
mod typed;
mod watched_services;

pub use event::EventFilter;
pub use handle::Client;
pub use typed::Versioned;

pub use crate::registry::{KvPut, KvRemove, Read};
