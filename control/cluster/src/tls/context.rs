//! The TLS configuration in use for one kind of socket, replaced as a whole on reload.

use std::sync::Arc;
use std::{fmt, io};

use arc_swap::ArcSwap;
use callboard_common::tls::issue::Issued;
use parking_lot::Mutex;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::load;
use super::settings::{Purpose, TlsError, TlsSettings};

/// Built from the files at one moment.
struct Current {
    roots: Arc<[CertificateDer<'static>]>,
    own: Option<CertificateDer<'static>>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    /// As `client`, for peers whose certificates do not have the servers' name.
    pub(super) to_agents: Arc<ClientConfig>,
}

/// TLS for one kind of socket, shared by all its connections.
pub struct Tls {
    pub(super) purpose: Purpose,
    pub(super) settings: TlsSettings,
    current: ArcSwap<Current>,
    /// A hash of the files when they were last read, valid or not.
    pub(super) seen: Mutex<u64>,
    /// The certificate that the servers issued to this client agent.
    issued: Mutex<Option<Issued>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The configurations contain keys.
        f.debug_struct("Tls")
            .field("purpose", &self.purpose)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// The outcome of reading the files again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reloaded {
    /// The files have not changed.
    Unchanged,
    /// New connections use the new files.
    Exchanged,
}

impl Tls {
    /// Reads the files and builds the TLS configuration.
    ///
    /// # Errors
    /// [`TlsError`] names the file or the setting.
    pub fn load(purpose: Purpose, settings: TlsSettings) -> Result<Arc<Tls>, TlsError> {
        let has_certificate = settings.cert_file.is_some();
        match Tls::load_for_client(purpose, settings) {
            Ok(_) | Err(TlsError::Read { .. }) if !has_certificate => Err(TlsError::Missing {
                purpose: purpose.as_str(),
                field: "cert_file",
                reason: "a server needs a certificate",
            }),
            loaded => loaded,
        }
    }

    /// As [`Self::load`], but the node need not have a certificate. It accepts no connection until
    /// it has one.
    ///
    /// # Errors
    /// [`TlsError`] names the file or the setting.
    pub fn load_for_client(purpose: Purpose, settings: TlsSettings) -> Result<Arc<Tls>, TlsError> {
        let material = load::read(purpose, &settings, None)?;
        let current = build(purpose, &settings, &material)?;
        let seen = Mutex::new(material.fingerprint);
        Ok(Arc::new(Tls {
            purpose,
            settings,
            current: ArcSwap::from_pointee(current),
            seen,
            issued: Mutex::default(),
        }))
    }

    /// Reads the files again. Open connections keep their certificates.
    ///
    /// # Errors
    /// [`TlsError`] if the files are invalid; the old ones stay in use.
    pub fn reload(&self) -> Result<Reloaded, TlsError> {
        self.rebuild(self.issued.lock().as_ref())
    }

    /// Presents a certificate that the servers issued.
    pub(crate) fn present(&self, certificate: &Issued) -> Result<(), TlsError> {
        let mut issued = self.issued.lock();
        self.rebuild(Some(certificate))?;
        *issued = Some(certificate.clone());
        Ok(())
    }

    fn rebuild(&self, issued: Option<&Issued>) -> Result<Reloaded, TlsError> {
        let material = load::read(self.purpose, &self.settings, issued)?;
        let mut seen = self.seen.lock();
        if *seen == material.fingerprint {
            return Ok(Reloaded::Unchanged);
        }
        let current = build(self.purpose, &self.settings, &material)?;
        self.current.store(Arc::new(current));
        *seen = material.fingerprint;
        Ok(Reloaded::Exchanged)
    }

    pub(super) fn own_certificate(&self) -> Option<CertificateDer<'static>> {
        self.current.load().own.clone()
    }

    /// The kind of socket.
    #[must_use]
    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// The configuration for accepted connections.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.current.load().server.clone()
    }

    /// The configuration for outgoing connections. It presents the node's own certificate when
    /// asked.
    #[must_use]
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.current.load().client.clone()
    }
}

impl Tls {
    /// The configuration for connections to client agents: the certificate must be of a trusted CA
    /// where that is required, and may have any name.
    #[must_use]
    pub fn config_for_agents(&self) -> Arc<ClientConfig> {
        self.current.load().to_agents.clone()
    }

    /// The trusted CAs and the node's certificate, for health checks.
    #[must_use]
    pub fn credentials(&self) -> (Arc<[CertificateDer<'static>]>, Arc<dyn ResolvesClientCert>) {
        let current = self.current.load();
        (
            current.roots.clone(),
            current.client.client_auth_cert_resolver.clone(),
        )
    }

    /// The configuration for one connection whose caller needs a certificate of other CAs, or none.
    /// It has a session store of its own, so that no other connection can resume the session.
    pub(crate) fn server_config_for(
        &self,
        protocol: &[u8],
        roots: Option<RootCertStore>,
    ) -> io::Result<ServerConfig> {
        let verifier = match roots {
            Some(roots) => {
                WebPkiClientVerifier::builder_with_provider(roots.into(), load::provider())
                    .build()
                    .map_err(io::Error::other)?
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let builder = ServerConfig::builder_with_provider(load::provider());
        let builder = builder
            .with_protocol_versions(load::versions(&self.settings))
            .map_err(io::Error::other)?;
        let mut config = builder
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(self.server_config().cert_resolver.clone());
        config.alpn_protocols = vec![protocol.to_vec()];
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Whether the name in a certificate shows that its owner is a server.
    #[must_use]
    pub fn verifies_server_names(&self) -> bool {
        self.settings.verifies_server_names()
    }
}

fn build(
    purpose: Purpose,
    settings: &TlsSettings,
    material: &load::Material,
) -> Result<Current, TlsError> {
    let any_name = TlsSettings {
        verify_server_hostname: false,
        ..settings.clone()
    };
    Ok(Current {
        roots: material.roots.as_slice().into(),
        own: material
            .own
            .as_ref()
            .and_then(|(chain, _)| chain.first().cloned()),
        to_agents: Arc::new(load::client(purpose, &any_name, material)?),
        server: Arc::new(load::server(purpose, settings, material)?),
        client: Arc::new(load::client(purpose, settings, material)?),
    })
}
