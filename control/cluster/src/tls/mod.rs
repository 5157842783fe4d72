//! TLS for this node's own sockets, with certificates that are replaced while the node runs.
//!
//! A [`Tls`] holds the configuration built from the files that [`TlsSettings`] name.
//! [`Tls::reload`] replaces it as a whole, or keeps the old one if the new files are invalid. It
//! opens no socket: the HTTP server and the transport between nodes ask for the configuration of
//! each connection. `callboard_common::tls` reads and issues certificates.

mod context;
mod load;
mod renewal;
mod settings;
#[cfg(test)]
mod tests;
mod verify;
mod watch;

pub use context::{Reloaded, Tls};
pub use renewal::renew;
pub use settings::{Purpose, TlsError, TlsSettings, TlsVersion};
pub(crate) use watch::describe;
pub use watch::{first_to_expire, reload_all, watch};
