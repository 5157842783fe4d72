//! What the edges of one name share to get certificates by ACME: `/v1/acme/…`.
//!
//! Only the control node and the sidecar use it. The registry stores it as JSON, so a new field
//! needs a default, and is left out while it has that. Times are in seconds since 1970.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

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
    /// The index of the last change; zero before the first write.
    pub modify_index: Index,
}

/// The state for each CA, by the URL of its directory. So a trial with a staging CA changes nothing
/// for the real one.
pub type AcmeState = BTreeMap<String, CaState>;

/// What the edges have from one CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CaState {
    /// The row of the account.
    #[serde(flatten)]
    pub account: AccountState,
    /// A claim on all rows, by an edge that writes them as one value.
    pub claim: Option<Claim>,
    /// One row for each host name.
    #[serde(deserialize_with = "null_as_empty")]
    pub hosts: BTreeMap<String, Arc<HostState>>,
}

/// The account, and the way to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccountState {
    /// None before the first order.
    #[serde(rename = "Account")]
    pub present: Option<AcmeAccount>,
    /// A key whose account the CA must create or confirm before the next order.
    #[serde(skip_serializing_if = "is_default")]
    pub candidate: Option<PrivateKey>,
    /// When the CA will have forgotten the accounts that the edges have created.
    #[serde(skip_serializing_if = "is_default")]
    pub keys_count_until: i64,
    /// When the CA will have forgotten the orders for new hosts.
    #[serde(skip_serializing_if = "is_default")]
    pub orders_count_until: i64,
    /// The index for a check-and-set; zero before the first write.
    #[serde(skip_serializing_if = "is_default")]
    pub modify_index: Index,
}

/// The change of one row. It takes effect only if the row still has the index that it names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RowWrite {
    /// The URL of the CA's directory.
    pub directory: String,
    /// The new row.
    pub row: Row,
}

/// A part of a [`CaState`] that changes alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// The account.
    Account(AccountState),
    /// The host with a name. A state without any content removes its row.
    Host(String, Arc<HostState>),
}

/// The response to a [`RowWrite`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RowWritten {
    /// Whether it has taken effect.
    pub is_written: bool,
    /// The row as the registry has it now.
    pub row: Row,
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
    /// The edge that talks to the CA about this host now.
    #[serde(skip_serializing_if = "is_default")]
    pub claim: Option<Claim>,
    /// When the CA will have forgotten the certificates that it has issued for this host.
    #[serde(skip_serializing_if = "is_default")]
    pub issues_count_until: i64,
    /// The index for a check-and-set; zero before the first write.
    #[serde(skip_serializing_if = "is_default")]
    pub modify_index: Index,
}

/// A certificate from a CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IssuedCertificate {
    /// It and its intermediate CAs, in PEM.
    pub chain: String,
    /// Its key.
    pub key: PrivateKey,
    /// The beginning of its validity; zero if only the chain says it.
    #[serde(skip_serializing_if = "is_default")]
    pub not_before: i64,
    /// The end of its validity.
    pub not_after: i64,
    /// When the next one is ordered.
    pub renew_at: i64,
    /// When an edge that writes all rows as one value next asks the CA for its advice.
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
    /// When it was placed; zero if that is unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub placed_at: i64,
    /// The token of its challenge, once that is known.
    #[serde(skip_serializing_if = "is_default")]
    pub token: Option<String>,
    /// Whether the CA may have been asked to issue the certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub is_finalized: bool,
    /// The requests about it that the CA has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub errors: u32,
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

impl CaState {
    /// Returns the present form of a row. An absent one is empty, and has the index zero.
    #[must_use]
    pub fn present(&self, row: &Row) -> Row {
        match row {
            Row::Account(_) => Row::Account(self.account.clone()),
            Row::Host(name, _) => {
                let state = self.hosts.get(name).cloned();
                Row::Host(name.clone(), state.unwrap_or_default())
            }
        }
    }

    /// Replaces a row, and gives it an index.
    pub fn put(&mut self, row: Row, index: Index) {
        match row {
            Row::Account(state) => {
                self.account = state;
                self.account.modify_index = index;
            }
            Row::Host(name, state) if state.is_empty() => drop(self.hosts.remove(&name)),
            Row::Host(name, mut state) => {
                Arc::make_mut(&mut state).modify_index = index;
                self.hosts.insert(name, state);
            }
        }
    }

    /// Returns the responses to the challenges under way (RFC 8555 section 8.1). They are public.
    pub fn key_authorizations(&self) -> impl Iterator<Item = String> {
        self.hosts.values().filter_map(|host| {
            let token = host.order.as_ref()?.token.as_ref()?;
            let thumbprint = &self.account.present.as_ref()?.thumbprint;
            Some(format!("{token}.{thumbprint}"))
        })
    }
}

impl Row {
    /// Returns the index of its last change.
    #[must_use]
    pub fn modify_index(&self) -> Index {
        match self {
            Row::Account(state) => state.modify_index,
            Row::Host(_, state) => state.modify_index,
        }
    }
}

impl HostState {
    /// Returns the state that removes this row.
    #[must_use]
    pub fn emptied(&self) -> HostState {
        HostState {
            modify_index: self.modify_index,
            ..HostState::default()
        }
    }

    fn is_empty(&self) -> bool {
        *self == self.emptied()
    }

    /// Ends all waits, so that the next edge that looks orders a certificate.
    pub fn renew_now(&mut self) {
        self.retry_at = 0;
        if let Some(certificate) = &mut self.certificate {
            certificate.renew_at = 0;
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns whether a text looks like the contact of an account. The CA has the exact rules.
#[must_use]
pub fn is_email_address(text: &str) -> bool {
    let has_both_parts = text
        .split_once('@')
        .is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty());
    has_both_parts && !text.contains([' ', ',', ':'])
}
