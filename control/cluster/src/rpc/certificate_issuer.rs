//! The CA of client agents (`auto_encrypt`), as the port between nodes needs it. The CA of the mesh
//! implements it.

use std::net::IpAddr;
use std::time::Duration;

use callboard_consensus::transport::BoxFuture;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use crate::rpc::access_control::Agent;

/// The path of a [`CertificateRequest`].
pub(crate) const PATH: &str = "/internal/certificate";

/// What a client agent asks for. Its private key never leaves it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The public key, PEM.
    pub public_key: String,
    /// DNS names in addition to `localhost`.
    pub names: Vec<String>,
    /// Addresses in addition to those of loopback.
    pub addresses: Vec<IpAddr>,
    /// The root of the agent's present certificate. Nothing is issued while this root is active.
    pub unless_root: Option<String>,
}

/// The certificate of a client agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AgentCertificate {
    /// The certificate and its intermediates, PEM.
    pub chain: String,
    /// The id of the root that signed it.
    pub root: String,
    /// The time after which the agent asks for a new one.
    pub renew_after: Duration,
}

/// A new certificate, `None` if the present one is still good, or the reason for a refusal.
pub type Issuing<'a> = BoxFuture<'a, Result<Option<AgentCertificate>, String>>;

/// Issues the certificates of client agents, and recognizes them.
pub trait CertificateIssuer: Send + Sync {
    /// Signs a certificate, if the agent's token may write its node.
    fn issue(&self, agent: Agent, request: CertificateRequest) -> Issuing<'_>;
    /// The roots of valid certificates. They also sign the certificates of services.
    fn roots(&self) -> RootCertStore;
    /// The node that a verified certificate was issued to; `None` if it is not that of a client
    /// agent.
    fn node_of(&self, certificate: &CertificateDer<'_>) -> Option<String>;
}
