//! A registry in memory, with fault injection, for the tests of applications.
//!
//! [`Registry`] implements the part of the HTTP API that this crate uses: agent, health, catalog,
//! keys with locks, sessions, config entries, events, certificates and intentions,
//! with the blocking and index rules of a control node. It listens on in-memory
//! pipes, so that tokio's paused clock works, and on a loopback port for other programs. `state`
//! and `store` decide what a request does and are pure; `serve` waits and applies the faults. For
//! its use see [`guide`].

#[doc = page!("docs/testing.md")]
pub mod guide {}

mod fault;
mod mesh_routes;
mod registry;
mod request;
mod routes;
mod rows;
mod serve;
mod shared;
mod state;
mod store;
mod store_routes;

pub use fault::Fault;
pub use registry::Registry;
pub use rows::Row;
pub use shared::Traffic;
pub use state::{NODE, State};
