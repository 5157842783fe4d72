//! The built-in CA of the service mesh.
//!
//! Root certificates and their keys are in the registry, so every control node can sign. Leaf
//! certificates and their keys exist in the memory of the node that issued them, one per service.
//! `authority` manages roots, `issue` and `leaf` issue certificates, `sign` builds them, `settings`
//! validates the CA configuration.

mod agents;
mod authority;
mod clock;
mod error;
mod issue;
mod leaf;
mod settings;
mod sign;
#[cfg(test)]
mod tests;

pub use agents::AgentIssuer;
pub use authority::{Authority, AuthorityOptions, watch};
pub use clock::now;
pub use error::Error;
pub use leaf::Leaf;
pub use settings::{CaOptions, SettingsError, TRUST_DOMAIN, check};
pub use sign::{SignError, domain, service_uri};
