//! An axum server that registers where it listens, and leaves without losing a call.
//!
//! [`serve`] starts to serve, registers the bound address, serves `/live` and `/ready`, and counts
//! requests in flight. At the end the instance becomes critical while it still serves, callers are
//! asked to close their connections, the server stops accepting, requests in flight finish, and the
//! instance is deregistered. `tonic::serve` shares all of this.

mod accept;
mod connections;
mod draining;
mod handling;
#[cfg(feature = "tls")]
pub(crate) mod mesh;
mod observe;
#[cfg(feature = "tls")]
mod plaintext_count;
mod probes;
mod serve;
#[cfg(feature = "metrics")]
mod server_metrics;
mod subscriptions;
mod unsent;
mod upgrades;

pub use draining::Draining;
#[cfg(feature = "tonic")]
pub(crate) use serve::Acceptor;
pub use serve::{Registering, Serve, Serving, serve};
