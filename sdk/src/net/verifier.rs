//! Verifies the certificates of checked and called services, including home-made ones that curl
//! accepts and webpki does not: those of version 1, those marked as a CA, and those that have their
//! host only as the common name.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::crypto::crypto_provider;

/// Small container images have no CAs, and "unknown issuer" would blame the server.
const NO_ROOTS: &str = "the trust store of this system is empty; install the package \
                        ca-certificates, or name a CA file";
/// The size of the shortest RSA key that ring verifies.
const RSA_BYTES_MIN: usize = 2048 / 8;

#[derive(Debug)]
pub(crate) struct Verifier {
    roots: Option<Vec<CertificateDer<'static>>>,
    store: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Without roots, any certificate is accepted for which the server holds the key.
    pub(crate) fn new(roots: Option<Vec<CertificateDer<'static>>>) -> Verifier {
        let mut store = RootCertStore::empty();
        // A certificate that cannot be read is not trusted; the handshake reports what is missing.
        store.add_parsable_certificates(roots.iter().flatten().cloned());
        Verifier {
            roots,
            store,
            algorithms: crypto_provider().signature_verification_algorithms,
        }
    }
}

impl ServerCertVerifier for Verifier {
    /// Verifies the certificate (the leaf) of a server.
    ///
    /// 1. The leaf must be trusted, in one of three ways:
    ///    - It is one of the roots.
    ///    - It is an ordinary certificate, and webpki finds a chain to a root.
    ///    - It is of X.509 version 1 or marked as a CA, which webpki refuses in a leaf, and a root
    ///      without name constraints has signed it directly.
    /// 2. It must be valid for `name`: by an alternative name or, if it has none, by its common
    ///    name.
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // `roots` is `None` if the check is configured to skip verification.
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        if roots.is_empty() {
            return Err(Error::General(NO_ROOTS.to_owned()));
        }

        // webpki cannot parse X.509 version 1. All other certificates must pass its parser, even if
        // they are verified by hand below, because the parser rejects unknown critical extensions.
        let leaf = parse(der)?;
        let is_version_1 = leaf.version() == X509Version::V1 && leaf.extensions().is_empty();
        let webpki_leaf = if is_version_1 {
            None
        } else {
            Some(ParsedCertificate::try_from(der)?)
        };

        let is_root = roots.contains(der);
        if is_root {
            check_validity_and_purpose(&leaf, now)?;
        } else if let Some(webpki_leaf) = &webpki_leaf
            && !leaf.is_ca()
        {
            verify_server_cert_signed_by_trust_anchor(
                webpki_leaf,
                &self.store,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        } else if is_issued_by_unconstrained_root(&leaf, roots) {
            check_validity_and_purpose(&leaf, now)?;
        } else {
            return Err(CertificateError::UnknownIssuer.into());
        }

        // The common name could bypass the name constraints of a CA, so it is accepted only where
        // no constraints can apply.
        if has_only_common_name(&leaf, name)
            && (is_root || is_issued_by_unconstrained_root(&leaf, roots))
        {
            return Ok(ServerCertVerified::assertion());
        }

        // A certificate of version 1 has no alternative names.
        let webpki_leaf = webpki_leaf.ok_or(CertificateError::NotValidForName)?;
        verify_server_name(&webpki_leaf, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(der)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key)
            .map_err(|_malformed| CertificateError::BadEncoding)?;

        // In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        let is_valid = algorithms.any(|algorithm| {
            key.verify_signature(*algorithm, message, signed.signature())
                .is_ok()
        });

        if !is_valid {
            return Err(CertificateError::BadSignature.into());
        }
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(der)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    X509Certificate::from_der(der)
        .map(|(_, parsed)| parsed)
        .map_err(|_malformed| CertificateError::BadEncoding)
}

/// Returns the key of a certificate. A short one is named here, because ring would only report a
/// bad signature.
fn public_key(der: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, Error> {
    let key = parse(der)?.tbs_certificate.subject_pki;
    match key.parsed() {
        Ok(PublicKey::RSA(rsa)) if rsa.modulus.len() < RSA_BYTES_MIN => {
            Err(Error::General(format!(
                "the server's RSA key has {} bits; at least 2048 bits are needed",
                rsa.key_size()
            )))
        }
        _ => Ok(key.raw.into()),
    }
}

/// Whether a trusted CA without name constraints has signed the certificate itself.
fn is_issued_by_unconstrained_root(
    leaf: &X509Certificate<'_>,
    roots: &[CertificateDer<'_>],
) -> bool {
    roots
        .iter()
        .filter_map(|root| parse(root).ok())
        .any(|root| {
            root.subject() == leaf.issuer()
                && (root.is_ca() || root.version() == X509Version::V1)
                && matches!(root.name_constraints(), Ok(None))
                && leaf.verify_signature(Some(root.public_key())).is_ok()
        })
}

/// Checks that a server may use the certificate now.
fn check_validity_and_purpose(
    leaf: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let usage = leaf
        .extended_key_usage()
        .map_err(|_malformed| CertificateError::BadEncoding)?;

    let now = now.as_secs().cast_signed();
    if now < leaf.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > leaf.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }

    // Without the extension, a certificate may serve any purpose.
    if usage.is_some_and(|usage| !usage.value.server_auth && !usage.value.any) {
        return Err(CertificateError::InvalidPurpose);
    }
    Ok(())
}

/// Whether the certificate has `name` as its common name, and no alternative names.
fn has_only_common_name(leaf: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let mut names = leaf
        .subject()
        .iter_common_name()
        .filter_map(|common| common.as_str().ok());
    matches!(leaf.subject_alternative_name(), Ok(None))
        && names.any(|common| common.eq_ignore_ascii_case(&name.to_str()))
}
