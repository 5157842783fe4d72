//! The certificate and the trusted roots of an identity. Handshakes read them; renewals replace
//! them.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use callboard_proto::api::connect::{CaRoots, LeafShown};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, SignatureScheme};

use crate::error::Cause;

/// A certificate in use, for operators. Times are RFC 3339.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// The SPIFFE ID of the service, or the name of the root.
    pub name: String,
    /// The name of the CA that signed it.
    pub issuer: String,
    /// The start of its validity.
    pub valid_after: String,
    /// The time when it expires.
    pub valid_before: String,
}

#[derive(Default)]
pub(super) struct Credentials {
    certificate: ArcSwapOption<CertifiedKey>,
    summary: ArcSwapOption<Certificate>,
    trust: ArcSwapOption<Trust>,
}

/// The CA that certificates of peers must come from.
pub(super) struct Trust {
    pub(super) roots: RootCertStore,
    pub(super) domain: String,
    summaries: Vec<Certificate>,
}

impl Credentials {
    /// Replaces the certificate.
    ///
    /// # Errors
    /// When it or its key cannot be used; the previous one stays.
    pub(super) fn renew(&self, leaf: &LeafShown) -> Result<(), Cause> {
        let chain = CertificateDer::pem_slice_iter(leaf.cert_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(leaf.private_key_pem.as_bytes())?;
        let certificate = CertifiedKey::new(chain, any_supported_type(&key)?);
        certificate.keys_match()?;

        // The issuer is only shown to operators, so an unreadable one is no error.
        let issuer = certificate
            .cert
            .first()
            .and_then(|der| webpki::EndEntityCert::try_from(der).ok())
            .and_then(|parsed| common_name(parsed.issuer()));

        self.summary.store(Some(Arc::new(Certificate {
            name: leaf.service_uri.to_string(),
            issuer: issuer.unwrap_or_default(),
            valid_after: leaf.valid_after.to_string(),
            valid_before: leaf.valid_before.to_string(),
        })));
        self.certificate.store(Some(Arc::new(certificate)));
        Ok(())
    }

    /// Replaces the trusted roots.
    ///
    /// # Errors
    /// When one of them cannot be used; the previous ones stay.
    pub(super) fn trust(&self, ca: &CaRoots) -> Result<(), Cause> {
        let mut roots = RootCertStore::empty();
        let mut summaries = Vec::with_capacity(ca.roots.len());
        for root in &ca.roots {
            for certificate in CertificateDer::pem_slice_iter(root.root_cert.as_bytes()) {
                roots.add(certificate?)?;
            }
            summaries.push(Certificate {
                name: root.name.to_string(),
                issuer: root.name.to_string(),
                valid_after: root.not_before.to_string(),
                valid_before: root.not_after.to_string(),
            });
        }

        self.trust.store(Some(Arc::new(Trust {
            roots,
            domain: ca.trust_domain.to_string(),
            summaries,
        })));
        Ok(())
    }

    /// Returns the certificate of the service, followed by the trusted roots.
    pub(super) fn summaries(&self) -> Vec<Certificate> {
        let mut summaries = Vec::new();
        if let Some(leaf) = self.summary.load_full() {
            summaries.push(Certificate::clone(&leaf));
        }
        if let Some(trust) = self.trusted() {
            summaries.extend_from_slice(&trust.summaries);
        }
        summaries
    }

    /// Returns the certificate of the service, followed by its intermediate certificates.
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.certificate
            .load()
            .as_ref()
            .map(|certified| certified.cert.clone())
            .unwrap_or_default()
    }

    pub(super) fn trusted(&self) -> Option<Arc<Trust>> {
        self.trust.load_full()
    }
}

/// Returns the common name in a distinguished name (X.501) that is encoded as DER.
fn common_name(name: &[u8]) -> Option<String> {
    const COMMON_NAME_OID: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];
    let start = name
        .windows(COMMON_NAME_OID.len())
        .position(|window| window == COMMON_NAME_OID)?;

    // A short text follows the object identifier: a tag, one byte of length, and the characters.
    let (_tag, text) = name.get(start + COMMON_NAME_OID.len()..)?.split_first()?;
    let (length, text) = text.split_first()?;
    text.get(..usize::from(*length))
        .map(|text| String::from_utf8_lossy(text).into_owned())
}

impl std::fmt::Debug for Credentials {
    // Omits the private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl rustls::client::ResolvesClientCert for Credentials {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.certificate.load_full()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.certificate.load_full()
    }
}
