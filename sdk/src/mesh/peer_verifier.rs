//! Verifies the certificate of the other side: its CA, its validity, and the service in its SPIFFE
//! ID.

use std::sync::Arc;

use callboard_proto::intention::ServiceId;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DistinguishedName, Error};

use super::credentials::Credentials;
use crate::net::signature_methods;

#[derive(Debug)]
pub(super) struct PeerVerifier {
    pub(super) credentials: Arc<Credentials>,
    /// The service that the peer must be; none for any of the mesh.
    pub(super) expected: Option<String>,
    pub(super) provider: CryptoProvider,
}

/// Returns the SPIFFE ID in a certificate.
pub(super) fn spiffe_id(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    parsed
        .valid_uri_names()
        .find(|uri| uri.starts_with("spiffe://"))
        .map(str::to_owned)
}

impl PeerVerifier {
    /// Verifies the peer of a mutual TLS handshake. Its certificate must be valid at `now`, chain
    /// to the mesh's CA, and have the SPIFFE ID of a service in this trust domain. If
    /// `self.expected` is set, it must be that service.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let trust = self
            .credentials
            .trusted()
            .ok_or_else(|| Error::General("no trusted CA yet".into()))?;

        // This function for server certificates verifies client certificates too, because a service
        // uses the same certificate in both roles.
        let algorithms = self.provider.signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &trust.roots,
            intermediates,
            now,
            algorithms,
        )?;

        // The signature is not enough: the same CA also signs the certificates of client agents.
        let uri = spiffe_id(certificate).unwrap_or_default();
        let id =
            ServiceId::parse(&uri).filter(|id| id.trust_domain.eq_ignore_ascii_case(&trust.domain));
        let Some(id) = id else {
            return Err(Error::General(format!(
                "the peer's certificate names {uri:?}, which is no service of this mesh"
            )));
        };

        if let Some(expected) = &self.expected
            && !id.service.eq_ignore_ascii_case(expected)
        {
            return Err(Error::General(format!(
                "the peer's certificate is for service {}, not {expected}",
                id.service
            )));
        }
        Ok(())
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, now)
            .map(|()| ServerCertVerified::assertion())
    }

    signature_methods!(self => self.provider);
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // The roots change; callers present the only certificate that they have.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates, now)
            .map(|()| ClientCertVerified::assertion())
    }

    signature_methods!(self => self.provider);
}
