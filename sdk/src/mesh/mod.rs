//! Mutual TLS, with certificates from the registry's CA.
//!
//! A [`Mesh`] is the identity of a service: a certificate with its SPIFFE ID, which `credentials`
//! keeps current without dropping a connection. Both sides present one, and `peer_verifier` checks
//! the other side's: a caller verifies the name of the service that it calls, and a server
//! authorizes the caller by its intentions (see [`crate::guide::mutual_tls`]). Works with every
//! proxy that has a certificate of the same CA.

pub(crate) mod accept;
mod caller;
mod credentials;
mod identity;
mod intentions;
mod peer_verifier;
pub(crate) mod plaintext;
mod prepare;
mod refuse;
mod renewal;
mod settings;
mod stream;

pub use caller::{Admission, Caller};
pub use credentials::Certificate;
pub use identity::Mesh;
pub use intentions::Intentions;
#[cfg(feature = "axum")]
pub(crate) use plaintext::Plaintext;
pub use stream::MeshStream;

pub use crate::route::rbac::Refusal;
