//! `/v1/connect/ca…` and `/v1/agent/connect…`: the CA of the mesh, and authorization of callers.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::index::Index;
use crate::json::null_as_empty;
use crate::text::Text;

/// A root certificate. Times are RFC 3339.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CaRootShown {
    #[serde(rename = "ID")]
    /// The fingerprint of its certificate.
    pub id: Text,
    /// Its name.
    pub name: Text,
    /// The serial number of its certificate.
    pub serial_number: u64,
    #[serde(rename = "SigningKeyID")]
    /// The identifier of its key.
    pub signing_key_id: Text,
    /// The trust domain of the mesh, a UUID.
    pub external_trust_domain: Text,
    /// The start of its certificate's validity.
    pub not_before: Text,
    /// The time when the certificate expires.
    pub not_after: Text,
    /// Its certificate, PEM.
    pub root_cert: Text,
    /// Its key signed by the previous root, PEM.
    pub intermediate_certs: Option<Vec<Text>>,
    /// Whether it signs new certificates.
    pub active: bool,
    /// `ec`, `rsa` or `ed25519`.
    pub private_key_type: Text,
    /// The length of its key in bits.
    pub private_key_bits: u32,
    /// The index of its creation.
    pub create_index: Index,
    /// The index of its last change.
    pub modify_index: Index,
}

/// All roots that clients must trust.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CaRoots {
    #[serde(rename = "ActiveRootID")]
    /// The root that signs new certificates.
    pub active_root_id: Text,
    /// The trust domain, as in SPIFFE ids.
    pub trust_domain: Text,
    /// All trusted roots.
    #[serde(deserialize_with = "null_as_empty")]
    pub roots: Vec<CaRootShown>,
}

/// The settings of the CA.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CaConfigurationShown {
    /// Always `consul`: the built-in CA.
    pub provider: Text,
    /// The settings, without secrets.
    pub config: Value,
    /// Always null: the built-in CA has no external state.
    pub state: Option<Value>,
    /// Whether a new root may be used without a signature by the old one.
    pub force_without_cross_signing: bool,
    /// The index of their creation.
    pub create_index: Index,
    /// The index of their last change.
    pub modify_index: Index,
}

/// The certificate of a service, with its key.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LeafShown {
    /// The serial number, as pairs of hex digits with colons.
    pub serial_number: Text,
    #[serde(rename = "CertPEM")]
    /// The certificate, followed by the intermediate certificates up to a trusted root.
    pub cert_pem: Text,
    #[serde(rename = "PrivateKeyPEM")]
    /// Its private key, PKCS #8.
    pub private_key_pem: Text,
    /// The service.
    pub service: Text,
    #[serde(rename = "ServiceURI")]
    /// Its SPIFFE id.
    pub service_uri: Text,
    /// The start of its validity, RFC 3339.
    pub valid_after: Text,
    /// The time when the certificate expires.
    pub valid_before: Text,
    /// Its index.
    pub create_index: Index,
    /// Equal to the creation index.
    pub modify_index: Index,
}

impl std::fmt::Debug for LeafShown {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeafShown")
            .field("service_uri", &self.service_uri)
            .finish_non_exhaustive()
    }
}

/// A request to authorize a caller's connection to a service.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthorizeRequest {
    /// The service that is called.
    pub target: String,
    #[serde(rename = "ClientCertURI")]
    /// The SPIFFE id in the certificate of the caller.
    pub client_cert_uri: String,
    /// The serial number of that certificate.
    pub client_cert_serial: String,
    /// `default` or empty.
    pub namespace: String,
    /// `default` or empty.
    pub partition: String,
}

/// The response to an authorization request.
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuthorizeAnswer {
    /// The decision.
    pub authorized: bool,
    /// The reason, as readable text.
    pub reason: Text,
}
