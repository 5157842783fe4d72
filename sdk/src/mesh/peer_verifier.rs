//! Verifies the certificate of the other side: its CA, its validity, and the service in its SPIFFE
//! ID.

use std::sync::{Arc, OnceLock};

use callboard_proto::intention::ServiceId;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName, Error};

use super::credentials::Credentials;
use crate::net::{signature_methods, spiffe_id};
use crate::route::rbac::Refusal;

#[derive(Debug)]
pub(super) struct PeerVerifier {
    pub(super) credentials: Arc<Credentials>,
    /// The service that the peer must be; none for any of the mesh.
    pub(super) expected: Option<String>,
    /// Decides about a caller within the handshake, where a refusal can have a reason.
    pub(super) gate: Option<Arc<Gate>>,
    pub(super) provider: CryptoProvider,
}

/// Decides by the name of a calling service.
type Authorize = dyn Fn(&str) -> Result<(), Refusal> + Send + Sync;

/// Applies the intentions to the caller of one raw connection.
pub(super) struct Gate {
    pub(super) authorize: Box<Authorize>,
    /// The caller and the reason, once it is refused.
    pub(super) refused: OnceLock<(String, Refusal)>,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").finish_non_exhaustive()
    }
}

impl Gate {
    fn admit(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let uri = spiffe_id(certificate).unwrap_or_default();
        let caller = ServiceId::parse(&uri).map(|id| id.service);
        let caller = caller.unwrap_or_default();

        (self.authorize)(&caller).map_err(|refusal| {
            self.refused.get_or_init(|| (caller.clone(), refusal));
            // rustls sends the alert `access_denied` for this error.
            CertificateError::ApplicationVerificationFailure.into()
        })
    }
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
        self.verify(end_entity, intermediates, now)?;
        if let Some(gate) = &self.gate {
            gate.admit(end_entity)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!(self => self.provider);
}
