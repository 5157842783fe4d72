//! The role of a connection's caller, as far as its certificate shows.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

/// The requests that a caller may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Everything: the certificate is that of a server, or the settings do not require one.
    Server,
    /// Only the requests that a client agent needs.
    Agent,
}

/// The caller of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) address: IpAddr,
    pub(crate) role: Role,
}

impl Role {
    /// The role that a certificate of a trusted CA shows: only a server's is valid for `server`.
    pub(crate) fn of(certificate: Option<&CertificateDer<'_>>, server: &ServerName<'_>) -> Role {
        let is_server = |certificate: &CertificateDer<'_>| {
            let parsed = ParsedCertificate::try_from(certificate);
            parsed.is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, server).is_ok())
        };
        if certificate.is_some_and(is_server) {
            Role::Server
        } else {
            Role::Agent
        }
    }
}
