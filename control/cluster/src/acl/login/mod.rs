//! Logins: a bearer token is exchanged for a token with the rights that binding rules grant.
//!
//! `jwt` verifies a JSON Web Token with the public `keys` of an auth method. The token of a
//! service account is verified by Kubernetes. Either gives `claims`, from which `rules` derives
//! rights, and `token` the new row. `variables` knows which claims a rule may name. Nothing here
//! uses the network: the caller fetches keys, and asks Kubernetes.

mod claims;
mod error;
mod jwt;
mod keys;
mod rules;
mod signature;
#[cfg(test)]
mod tests;
mod token;
mod variables;

pub use claims::Claims;
pub use error::LoginError;
pub use jwt::{JwksUrl, JwtMethod, PROOF_MAX};
pub use keys::PublicKeys;
pub use rules::check_rule;
pub use token::token;
