//! Certificates and keys in PEM: reading them, and issuing those of a cluster.

mod certificate;
pub mod issue;
mod signing_key;

pub use certificate::{Certificate, Validity, check_renewal};
pub use signing_key::signing_key;
