//! TLS connections of probes: which certificates are trusted, and which protocol is negotiated.
//!
//! The settings are built once per process and shared by all checks. Sessions are never resumed,
//! because a resumed session skips the certificate, which is part of the check.

use std::fmt;
use std::sync::Arc;

use callboard_proto::definition::Tls;
use rustls::client::{ClientConfig, Resumption};
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::{ProbeError, describe_io};
use crate::net::Verifier;
use crate::net::{crypto_provider, versions};

/// The protocol negotiated within TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Alpn {
    /// No particular one.
    Any,
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    H2,
}

/// The configurations of one way of verification, by protocol.
struct Configs {
    any: Arc<ClientConfig>,
    http1: Arc<ClientConfig>,
    h2: Arc<ClientConfig>,
}

impl Configs {
    fn new(mut any: ClientConfig) -> Configs {
        any.resumption = Resumption::disabled();
        Configs {
            http1: with_alpn(&any, b"http/1.1"),
            h2: with_alpn(&any, b"h2"),
            any: Arc::new(any),
        }
    }

    fn get(&self, alpn: Alpn) -> Arc<ClientConfig> {
        match alpn {
            Alpn::Any => self.any.clone(),
            Alpn::Http1 => self.http1.clone(),
            Alpn::H2 => self.h2.clone(),
        }
    }
}

fn with_alpn(config: &ClientConfig, protocol: &[u8]) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![protocol.to_vec()];
    Arc::new(config)
}

/// The TLS settings of all probes, built when they are first needed.
#[derive(Default)]
pub(crate) struct TlsClients {
    /// Trusted in addition to the platform's root certificates.
    roots: Vec<CertificateDer<'static>>,
    verified: OnceCell<Configs>,
    unverified: OnceCell<Configs>,
    /// The certificate for servers that ask for one.
    pub(super) identity: Option<Arc<dyn rustls::client::ResolvesClientCert>>,
}

impl TlsClients {
    /// Trusts these certificates (DER) in addition to the platform's root certificates.
    pub(crate) fn trusting(roots: impl IntoIterator<Item = Vec<u8>>) -> TlsClients {
        TlsClients {
            roots: roots.into_iter().map(CertificateDer::from).collect(),
            ..TlsClients::default()
        }
    }

    /// Performs the TLS handshake on a connection to `host`.
    pub(crate) async fn handshake(
        &self,
        stream: TcpStream,
        host: &str,
        tls: &Tls,
        alpn: Alpn,
    ) -> Result<TlsStream<TcpStream>, ProbeError> {
        let name = if tls.server_name.is_empty() {
            host
        } else {
            &tls.server_name
        };
        let server = ServerName::try_from(name.to_owned()).map_err(|_invalid_name| {
            ProbeError::new(format!(
                "TLS: {name:?} is neither a DNS name nor an IP address"
            ))
        })?;

        let config = self.config(tls.skip_verify, alpn).await?;
        let handshake = TlsConnector::from(config).connect(server, stream);
        handshake.await.map_err(|error| {
            let hint = hint(&error);
            ProbeError::new(format!("TLS with {name}: {}{hint}", describe_io(&error)))
        })
    }

    async fn config(&self, skip_verify: bool, alpn: Alpn) -> Result<Arc<ClientConfig>, ProbeError> {
        let configs = if skip_verify {
            self.unverified
                .get_or_try_init(async || client(Verifier::new(None)).map(Configs::new))
                .await?
        } else {
            self.verified
                .get_or_try_init(|| self.build_verified())
                .await?
        };

        let mut config = configs.get(alpn);
        if let Some(identity) = &self.identity {
            Arc::make_mut(&mut config).client_auth_cert_resolver = identity.clone();
        }
        Ok(config)
    }

    async fn build_verified(&self) -> Result<Configs, ProbeError> {
        // The platform's root certificates are files of some hundred kilobytes.
        let roots = self.roots.clone();
        let config = tokio::task::spawn_blocking(move || verified(roots))
            .await
            .map_err(|_panic_or_shutdown| {
                ProbeError::new("TLS: loading the trusted roots failed")
            })??;
        Ok(Configs::new(config))
    }
}

impl fmt::Debug for TlsClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsClients")
            .field("roots", &self.roots.len())
            .finish_non_exhaustive()
    }
}

fn verified(mut roots: Vec<CertificateDer<'static>>) -> Result<ClientConfig, ProbeError> {
    roots.extend(rustls_native_certs::load_native_certs().certs);
    client(Verifier::new(Some(roots)))
}

fn client(verifier: Verifier) -> Result<ClientConfig, ProbeError> {
    let builder =
        versions(crypto_provider()).map_err(|error| ProbeError::new(format!("TLS: {error}")))?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// Says what a server must offer if it ended the handshake, because servers do not tell what they
/// missed.
fn hint(error: &std::io::Error) -> &'static str {
    use rustls::AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    use rustls::Error::{AlertReceived, PeerIncompatible};
    match error.get_ref().and_then(|error| error.downcast_ref()) {
        None
        | Some(
            PeerIncompatible(_)
            | AlertReceived(HandshakeFailure | InsufficientSecurity | ProtocolVersion),
        ) => {
            "; the server must offer TLS 1.2 or 1.3 and an ECDHE cipher with AES-GCM or ChaCha20, \
             without a P-521 key"
        }
        Some(_) => "",
    }
}
