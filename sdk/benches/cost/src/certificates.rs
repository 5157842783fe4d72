//! Mutual TLS for the peers of the SDK's mesh.

use std::sync::Arc;

use callboard::Cause;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

/// Both ends present the same certificate, which is its own root.
#[derive(Clone)]
pub struct MutualTls {
    pub client: ClientConfig,
    pub server: Arc<ServerConfig>,
}

impl MutualTls {
    pub fn new() -> Result<Self, Cause> {
        let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let certificate = signed.cert.der();
        let key = PrivateKeyDer::try_from(signed.signing_key.serialize_der())?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;
        let roots = Arc::new(roots);

        #[allow(deprecated, reason = "the SDK uses this provider too")]
        let ring = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), ring.clone());
        let server = ServerConfig::builder_with_provider(ring.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier.build()?)
            .with_single_cert(vec![certificate.clone()], key.clone_key())?;
        let client = ClientConfig::builder_with_provider(ring)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate.clone()], key)?;
        Ok(Self {
            client,
            server: server.into(),
        })
    }
}
