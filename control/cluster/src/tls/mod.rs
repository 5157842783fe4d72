//! TLS for this node's own sockets, with certificates that are replaced while the node runs.
//!
//! A [`Tls`] holds the configuration built from the files that [`TlsSettings`] name.
//! [`Tls::reload`] replaces it as a whole, or keeps the old one if the new files are invalid. It
//! opens no socket: the HTTP server and the transport between nodes ask for the configuration of
//! each connection. [`issue`] creates certificates for `callboard tls`.

mod certificate;
mod context;
pub mod issue;
mod load;
mod renewal;
mod settings;
mod signing_key;
#[cfg(test)]
mod tests;
mod verify;
mod watch;

pub use certificate::{Certificate, Validity};
pub use context::{Reloaded, Tls};
pub use renewal::renew;
pub use settings::{Purpose, TlsError, TlsSettings, TlsVersion};
pub use signing_key::signing_key;
pub(crate) use watch::describe;
pub use watch::{first_to_expire, reload_all, watch};
