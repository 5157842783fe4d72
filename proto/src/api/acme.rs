//! What the edges of one name share to get certificates by ACME: `/v1/acme/state/…`.
//!
//! Only the control node and the sidecar use it. The registry stores it as JSON, so a new field
//! needs a default. Times are in seconds since 1970.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::traffic::OrderFailure;
use crate::Index;
use crate::json::null_as_empty;

/// The state as the registry returns it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StoredAcme {
    /// The state; empty before the first write.
    pub state: AcmeState,
    /// The index for a check-and-set; zero before the first write.
    pub modify_index: Index,
}

/// The state for each CA, by the URL of its directory. So a trial with a staging CA changes nothing
/// for the real one.
pub type AcmeState = BTreeMap<String, CaState>;

/// What the edges have from one CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaState {
    /// None before the first order.
    pub account: Option<AcmeAccount>,
    /// The edge that talks to the CA now.
    pub claim: Option<Claim>,
    /// By host name.
    #[serde(deserialize_with = "null_as_empty")]
    pub hosts: BTreeMap<String, HostState>,
}

/// An account at a CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AcmeAccount {
    /// Its URL.
    pub url: String,
    /// The email address that the CA has.
    pub email: String,
    /// Its key.
    pub key: PrivateKey,
    /// The thumbprint of its public key, with which any edge responds to a challenge.
    pub thumbprint: String,
}

/// A lock that ends by itself, so that another edge continues the work of one that has died.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Claim {
    /// A random text that names the process.
    pub holder: String,
    /// When it ends, unless it is extended.
    pub until: i64,
}

/// The certificate of one host, and the attempts to get the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HostState {
    /// The newest certificate.
    pub certificate: Option<IssuedCertificate>,
    /// The order under way.
    pub order: Option<OpenOrder>,
    /// Why the last attempt has failed.
    pub failure: Option<LastFailure>,
    /// The attempts in a row that the CA has refused.
    pub refusals: u32,
    /// The attempts in a row that have not reached the CA.
    pub outages: u32,
    /// No attempt begins before this time.
    pub retry_at: i64,
}

/// A certificate from a CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IssuedCertificate {
    /// It and its intermediate CAs, in PEM.
    pub chain: String,
    /// Its key.
    pub key: PrivateKey,
    /// The end of its validity.
    pub not_after: i64,
    /// When the next one is ordered.
    pub renew_at: i64,
    /// When the CA is next asked for its advice about that time.
    pub ask_at: i64,
    /// Whether the CA has given advice.
    pub is_advised: bool,
}

/// An order that any edge can finish.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OpenOrder {
    /// Its URL at the CA.
    pub url: String,
    /// The key for its certificate.
    pub key: PrivateKey,
}

/// Why an attempt has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LastFailure {
    /// The kind of the failure.
    pub cause: OrderFailure,
    /// The words of the CA, or of the system.
    pub detail: String,
}

/// A private key in PEM. `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub String);

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(hidden)")
    }
}

impl HostState {
    /// Ends all waits, so that the next edge that looks orders a certificate.
    pub fn renew_now(&mut self) {
        self.retry_at = 0;
        if let Some(certificate) = &mut self.certificate {
            certificate.renew_at = 0;
        }
    }
}

/// Returns whether a text looks like the contact of an account. The CA has the exact rules.
#[must_use]
pub fn is_email_address(text: &str) -> bool {
    let has_both_parts = text
        .split_once('@')
        .is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty());
    has_both_parts && !text.contains([' ', ',', ':'])
}
