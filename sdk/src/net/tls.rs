//! TLS connections to the registry's servers.
//!
//! [`Tls`] is built from [`TlsOptions`], and again when their files change. Health probes have
//! their own settings (`check::tls`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::address::without_brackets;
use super::bounded_file::read_bounded;
use super::crypto::crypto_provider;
use super::tls_files::{Build, TlsFiles};
use super::tls_options::TlsOptions;
use super::verifier::Verifier;
use crate::error::{Error, explain_tls};

/// Implements the signature methods of a client or server certificate verifier with a crypto
/// provider.
macro_rules! signature_methods {
    ($self:ident => $provider:expr) => {
        fn verify_tls12_signature(
            &$self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &$provider.signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
        }

        fn verify_tls13_signature(
            &$self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &$provider.signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&$self) -> Vec<rustls::SignatureScheme> {
            $provider.signature_verification_algorithms.supported_schemes()
        }
    };
}
pub(crate) use signature_methods;

/// Whose certificate is verified.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Server {
    Registry,
    Service,
}

impl TlsOptions {
    /// Reads the files and builds the configuration.
    ///
    /// # Errors
    /// [`Error::Config`] names the file or setting that cannot be used.
    pub(crate) fn load(&self) -> Result<Tls, Error> {
        self.follow(|options| {
            let mut config = options.config(Server::Registry)?;
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            Ok(config)
        })
    }

    /// Builds a configuration from the present content of the files: how the server is verified,
    /// and the client certificate if there is one.
    fn config(&self, server: Server) -> Result<ClientConfig, Error> {
        let builder = versions(crypto_provider())
            .map_err(rejected)?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(server)?);

        match (&self.client_cert, &self.client_key) {
            (None, None) => Ok(builder.with_no_client_auth()),
            (Some(cert), Some(key)) => builder
                .with_client_auth_cert(certificates(cert)?, private_key(key)?)
                .map_err(rejected),
            (Some(_), None) => Err(invalid("a client certificate needs its key (client_key)")),
            (None, Some(_)) => Err(invalid("a client key needs its certificate (client_cert)")),
        }
    }

    fn verifier(&self, server: Server) -> Result<Arc<dyn ServerCertVerifier>, Error> {
        if !self.verify {
            return Ok(Arc::new(AnyCertificate(crypto_provider())));
        }

        // A home-made certificate counts only under a CA that the user has named for a service.
        // Without any CA, `Verifier` refuses every certificate and says why.
        let roots = self.roots()?;
        if roots.is_empty() || (server == Server::Service && self.names_ca()) {
            return Ok(Arc::new(Verifier::new(Some(roots))));
        }

        let store = Arc::new(root_store(roots));
        let strict = WebPkiServerVerifier::builder_with_provider(store, crypto_provider().into());
        Ok(strict.build().map_err(|error| invalid(error.to_string()))?)
    }

    fn names_ca(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }

    /// Builds the configuration with `build`, now and whenever the files have changed.
    fn follow(&self, build: Build) -> Result<Tls, Error> {
        let source = Source::Files(Arc::new(TlsFiles::load(self, build)?));
        Ok(Tls {
            source,
            server_name: server_name(self.server_name.as_deref())?,
            offers_http2: false,
        })
    }

    /// Returns the trusted CAs: those of `ca_file` and `ca_path`, or without both those of the
    /// platform.
    fn roots(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        if !self.names_ca() {
            return Ok(rustls_native_certs::load_native_certs().certs);
        }

        let mut files: Vec<PathBuf> = self.ca_file.iter().cloned().collect();
        if let Some(directory) = &self.ca_path {
            let entries = directory.read_dir();
            for entry in entries.map_err(|error| unreadable(directory, &error))? {
                let entry = entry.map_err(|error| unreadable(directory, &error))?;
                files.push(entry.path());
            }
        }

        let mut roots = Vec::new();
        for file in files.iter().filter(|file| file.is_file()) {
            for certificate in certificates(file)? {
                RootCertStore::empty()
                    .add(certificate.clone())
                    .map_err(|error| invalid(format!("{}: {error}", file.display())))?;
                roots.push(certificate);
            }
        }

        // Without a CA every handshake would fail, with an error that names no file.
        if roots.is_empty() {
            let files: Vec<String> = files
                .iter()
                .map(|file| file.display().to_string())
                .collect();
            return Err(invalid(format!("no trusted CA in: {}", files.join(", "))));
        }
        Ok(roots)
    }
}

/// Leaves out what cannot be parsed, as some certificates of a platform cannot.
fn root_store(roots: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    store
}

fn server_name(name: Option<&str>) -> Result<Option<ServerName<'static>>, Error> {
    let Some(name) = name.filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    let parsed = ServerName::try_from(name.to_owned()).map_err(|_invalid_name| {
        invalid(format!("{name:?} is neither a DNS name nor an address"))
    })?;
    Ok(Some(parsed))
}

fn invalid(reason: impl Into<String>) -> Error {
    Error::Config {
        setting: "tls",
        reason: reason.into(),
    }
}

/// Returns the error for settings that rustls does not accept.
fn rejected(error: rustls::Error) -> Error {
    invalid(error.to_string())
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    invalid(format!("reading {}: {error}", path.display()))
}

/// The maximum size of a file with a key or with certificates, such as all public CAs, in bytes.
const FILE_MAX: u64 = 4 * 1024 * 1024;

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let bytes = read_bounded(path, FILE_MAX).map_err(|error| unreadable(path, &error))?;
    PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|_not_a_key| invalid(format!("{} holds no private key in PEM", path.display())))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = read_bounded(path, FILE_MAX).map_err(|error| unreadable(path, &error))?;
    parse_certificates(&bytes, &path.display().to_string())
}

fn parse_certificates(pem: &[u8], name: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| invalid(format!("{name} is not PEM: {error}")))?;
    if found.is_empty() {
        return Err(invalid(format!("{name} holds no certificate in PEM")));
    }
    Ok(found)
}

/// Starts a configuration with TLS 1.2 and 1.3.
pub(crate) fn versions(
    provider: CryptoProvider,
) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
    ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()
}

/// Opens TLS connections; clones share one configuration.
#[derive(Clone)]
pub struct Tls {
    source: Source,
    server_name: Option<ServerName<'static>>,
    offers_http2: bool,
}

/// Where the certificates come from.
#[derive(Clone)]
enum Source {
    Files(Arc<TlsFiles>),
    Fixed(Arc<ClientConfig>),
    /// With the name of the called service.
    Mesh(Arc<str>, Arc<MeshConfig>),
}

/// Makes the configuration for one connection to a service.
type MeshConfig = dyn Fn(&str) -> io::Result<ClientConfig> + Send + Sync;

impl std::fmt::Debug for Tls {
    // The configuration holds the private key, so it is not shown.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls")
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the files of the options, for connections to services that have certificates of their
    /// own. When a file is replaced, new connections use it.
    ///
    /// # Errors
    /// [`Error::Config`] names the file or setting that cannot be used.
    pub fn new(options: &TlsOptions) -> Result<Self, Error> {
        // No protocol is negotiated: it is known from the settings of the calls.
        options.follow(|options| options.config(Server::Service))
    }

    /// Builds a TLS client configuration from PEM texts instead of files. `ca` has the trusted CAs;
    /// without it, those of the platform apply. `identity` has a client certificate and its key.
    /// `name` overrides the server name that is verified.
    ///
    /// # Errors
    /// [`Error::Config`] names the text that cannot be used.
    pub fn from_pem(
        ca: Option<&str>,
        identity: Option<&str>,
        name: Option<&str>,
    ) -> Result<Self, Error> {
        let roots = match ca {
            Some(pem) => {
                let mut roots = RootCertStore::empty();
                for certificate in parse_certificates(pem.as_bytes(), "the CA")? {
                    roots.add(certificate).map_err(rejected)?;
                }
                roots
            }
            // The default options trust the platform's CAs.
            None => root_store(TlsOptions::default().roots()?),
        };
        let builder = versions(crypto_provider())
            .map_err(rejected)?
            .with_root_certificates(roots);

        let config = match identity.map(str::as_bytes) {
            None => builder.with_no_client_auth(),
            Some(pem) => {
                // The key and the certificates are in one text. Each parser skips the other's
                // sections.
                let key = PrivateKeyDer::from_pem_slice(pem)
                    .map_err(|error| invalid(format!("the client key: {error}")))?;
                let chain = parse_certificates(pem, "the client certificate")?;
                builder
                    .with_client_auth_cert(chain, key)
                    .map_err(rejected)?
            }
        };

        Ok(Self {
            source: Source::Fixed(Arc::new(config)),
            server_name: server_name(name)?,
            offers_http2: false,
        })
    }

    /// Uses configurations that verify the service in the certificate, not the name of the server.
    pub(crate) fn in_mesh(
        service: &str,
        config: impl Fn(&str) -> io::Result<ClientConfig> + Send + Sync + 'static,
    ) -> Self {
        let (service, _port) = callboard_proto::ports::split(service);
        let (service, _datacenter) = callboard_proto::spill::split(service);
        Self {
            source: Source::Mesh(service.into(), Arc::new(config)),
            server_name: None,
            offers_http2: false,
        }
    }

    pub(super) fn is_mesh(&self) -> bool {
        matches!(self.source, Source::Mesh(..))
    }

    /// Announces HTTP/2 in the handshake, without which ordinary servers speak HTTP/1.1 (RFC 9113
    /// section 3.2). Ports of the mesh detect it by themselves.
    pub(super) fn offer_http2(&mut self) {
        self.offers_http2 = !self.is_mesh();
    }

    /// Returns the host of an HTTPS request to `authority`: the name that is verified, and the port
    /// unless it is the default.
    pub(super) fn host_for(&self, authority: &str) -> String {
        let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "443"));
        let host = match &self.server_name {
            Some(ServerName::DnsName(name)) => name.as_ref(),
            _ => host,
        };
        match port {
            "443" => host.to_owned(),
            _ => format!("{host}:{port}"),
        }
    }

    /// Returns the TLS configuration for another service, to which rules lead calls.
    pub(super) fn for_service(&self, service: &str) -> Self {
        let Source::Mesh(_, config) = &self.source else {
            return self.clone();
        };
        let (service, _datacenter) = callboard_proto::spill::split(service);
        Self {
            source: Source::Mesh(service.into(), Arc::clone(config)),
            server_name: None,
            offers_http2: false,
        }
    }

    /// Performs the TLS handshake and returns the certificates of the server.
    pub(crate) async fn presented(
        &self,
        stream: TcpStream,
        authority: &str,
    ) -> io::Result<Vec<Vec<u8>>> {
        let stream = self.wrap(stream, authority).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        Ok(chain
            .iter()
            .map(|certificate| certificate.to_vec())
            .collect())
    }

    /// Performs the TLS handshake on a connection to `authority`.
    pub(super) async fn wrap(
        &self,
        stream: TcpStream,
        authority: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => {
                let host = authority
                    .rsplit_once(':')
                    .map_or(authority, |(host, _)| host);
                ServerName::try_from(without_brackets(host).to_owned())
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?
            }
        };

        let config = match self.source.clone() {
            // Looking for changed files blocks on the file system.
            Source::Files(files) => tokio::task::spawn_blocking(move || files.current()).await?,
            Source::Fixed(config) => config,
            Source::Mesh(service, config) => Arc::new(config(&service)?),
        };

        let connector = TlsConnector::from(config);
        let connected = if self.offers_http2 {
            let protocols = vec![b"h2".to_vec()];
            connector.with_alpn(protocols).connect(name, stream).await
        } else {
            connector.connect(name, stream).await
        };
        connected.map_err(|error| explain_tls(error, self.is_mesh()))
    }
}

/// Returns the SPIFFE ID in a certificate.
pub(crate) fn spiffe_id(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    parsed
        .valid_uri_names()
        .find(|uri| uri.starts_with("spiffe://"))
        .map(str::to_owned)
}

/// Returns whether the server of a connection has the certificate of a service.
pub(super) fn has_mesh_peer(stream: &TlsStream<TcpStream>) -> bool {
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    chain.first().and_then(spiffe_id).is_some()
}

/// Accepts any certificate for which the server holds the key.
#[derive(Debug)]
pub(crate) struct AnyCertificate(pub(crate) CryptoProvider);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!(self => self.0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_request_has_the_verified_name_and_no_default_port() {
        for (name, authority, host) in [
            (None, "api.example.com:443", "api.example.com"),
            (None, "api.example.com:8443", "api.example.com:8443"),
            (None, "[2001:db8::1]:443", "[2001:db8::1]"),
            (Some("api.example.com"), "192.0.2.1:443", "api.example.com"),
        ] {
            let tls = Tls::from_pem(None, None, name).unwrap();
            assert_eq!(tls.host_for(authority), host);
        }
    }
}
