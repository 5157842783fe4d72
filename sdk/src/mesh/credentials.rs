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
    shown: ArcSwapOption<Certificate>,
    trust: ArcSwapOption<Trust>,
}

/// The CA that certificates of peers must come from.
pub(super) struct Trust {
    pub(super) roots: RootCertStore,
    pub(super) domain: String,
    shown: Vec<Certificate>,
}

impl Credentials {
    /// Replaces the certificate.
    ///
    /// # Errors
    /// When it or its key cannot be used; the previous one stays.
    pub(super) fn renew(&self, leaf: &LeafShown) -> Result<(), Cause> {
        let chain = CertificateDer::pem_slice_iter(leaf.cert_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()?;
        let key = any_supported_type(&PrivateKeyDer::from_pem_slice(
            leaf.private_key_pem.as_bytes(),
        )?)?;
        let certificate = CertifiedKey::new(chain, key);
        certificate.keys_match()?;
        let own = certificate
            .cert
            .first()
            .and_then(|own| webpki::EndEntityCert::try_from(own).ok());
        self.shown.store(Some(Arc::new(Certificate {
            name: leaf.service_uri.to_string(),
            issuer: own
                .and_then(|own| common_name(own.issuer()))
                .unwrap_or_default(),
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
    pub(super) fn trust(&self, shown: &CaRoots) -> Result<(), Cause> {
        let mut roots = RootCertStore::empty();
        let mut all = Vec::with_capacity(shown.roots.len());
        for root in &shown.roots {
            for certificate in CertificateDer::pem_slice_iter(root.root_cert.as_bytes()) {
                roots.add(certificate?)?;
            }
            all.push(Certificate {
                name: root.name.to_string(),
                issuer: root.name.to_string(),
                valid_after: root.not_before.to_string(),
                valid_before: root.not_after.to_string(),
            });
        }
        self.trust.store(Some(Arc::new(Trust {
            roots,
            domain: shown.trust_domain.to_string(),
            shown: all,
        })));
        Ok(())
    }

    /// Returns the certificate of the service, followed by the trusted roots.
    pub(super) fn shown(&self) -> Vec<Certificate> {
        let own = self.shown.load_full().map(|own| Certificate::clone(&own));
        own.into_iter()
            .chain(self.trusted().iter().flat_map(|trust| trust.shown.clone()))
            .collect()
    }

    /// Returns the certificate of the service, followed by its intermediate certificates.
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.certificate
            .load()
            .as_ref()
            .map(|own| own.cert.clone())
            .unwrap_or_default()
    }

    pub(super) fn trusted(&self) -> Option<Arc<Trust>> {
        self.trust.load_full()
    }
}

/// Returns the common name in a distinguished name (X.501), given as DER: its object identifier,
/// then a short text.
fn common_name(name: &[u8]) -> Option<String> {
    const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];
    let at = name
        .windows(COMMON_NAME.len())
        .position(|window| window == COMMON_NAME)?;
    let (_kind, text) = name.get(at + COMMON_NAME.len()..)?.split_first()?;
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
