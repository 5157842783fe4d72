//! Mutual TLS, with certificates from the registry's CA.
//!
//! A [`Mesh`] is the identity of a service: a certificate with its SPIFFE ID, which `credentials` keeps current without
//! dropping a connection. Both sides present one, and `peer_verifier` checks the other side's: a caller verifies the
//! name of the service that it calls, and a server asks the registry whether its intentions allow the caller. Works
//! with every proxy that has a certificate of the same CA.

mod credentials;
mod identity;
mod intentions;
mod peer_verifier;
mod renewal;
mod settings;
mod stream;

pub use credentials::Certificate;
pub use identity::Mesh;
pub use intentions::{Intentions, Refusal};
pub use stream::MeshStream;
