//! A caller with a certificate of the mesh, which sends its requests exactly as they are written.

use std::error::Error;
use std::sync::Arc;

use callboard::internal::net::crypto_provider;
use callboard_tests::http::Http;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::sidecar::LIMIT;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

pub(super) struct Caller {
    pub(super) spiffe_id: String,
    connector: TlsConnector,
}

impl Caller {
    pub(super) fn new(registry: &Http, service: &str) -> Self {
        let leaf = registry
            .get(&format!("/v1/agent/connect/ca/leaf/{service}"))
            .ok()
            .json();
        let text = |field: &str| leaf[field].as_str().unwrap();
        Self {
            spiffe_id: text("ServiceURI").to_owned(),
            ..Self::with_certificate(text("CertPEM"), text("PrivateKeyPEM"))
        }
    }

    pub(super) fn with_certificate(chain: &str, key: &str) -> Self {
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes())
            .map(Result::unwrap)
            .collect();
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous();
        let config = config
            .with_custom_certificate_verifier(Arc::new(AnyServer))
            .with_client_auth_cert(chain, key);
        Self {
            spiffe_id: String::new(),
            connector: Arc::new(config.unwrap()).into(),
        }
    }

    pub(super) async fn connect(&self, port: u16) -> Result<TlsStream<TcpStream>, Failure> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await?;
        socket.set_nodelay(true)?;
        Ok(self
            .connector
            .connect(ServerName::try_from("users")?, socket)
            .await?)
    }

    /// Sends a request on a new connection.
    pub(super) async fn http1(
        &self,
        port: u16,
        request: Request<String>,
    ) -> Result<Response<Incoming>, Failure> {
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(self.connect(port).await?)).await?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender.send_request(request).await?)
    }

    pub(super) async fn http2(&self, port: u16) -> Result<http2::SendRequest<String>, Failure> {
        let (sender, connection) = http2::handshake(
            TokioExecutor::new(),
            TokioIo::new(self.connect(port).await?),
        )
        .await?;
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Returns whether the application responds to a request.
    pub(super) async fn is_served(&self, port: u16) -> bool {
        self.status(port).await == Some(200)
    }

    pub(super) async fn status(&self, port: u16) -> Option<u16> {
        let request = Request::get("/")
            .header("host", "users")
            .body(String::new())
            .unwrap();
        let response = tokio::time::timeout(LIMIT, self.http1(port, request))
            .await
            .expect("the enforcer responds or closes the connection");
        Some(response.ok()?.status().as_u16())
    }
}

/// These tests are about the server's decisions.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
