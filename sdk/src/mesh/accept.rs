//! The server side of a connection: the handshake, and who the caller is.

use std::fmt::Write as _;
use std::time::Duration;

use callboard_proto::intention::ServiceId;
use http::HeaderValue;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::caller::{Caller, Peer};
use super::identity::Mesh;
use super::peer_verifier::spiffe_id;
use super::stream::MeshStream;
use crate::error::{Cause, Error, chain};

/// How long a TLS handshake may take.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The ALPN names of HTTP.
const HTTP: &[&str] = &["h2", "http/1.1"];

impl Mesh {
    /// Performs the TLS handshake with a caller, and decides about its connection by the last known
    /// intentions. A later denial makes the stream fail.
    ///
    /// # Errors
    /// [`Error::CallerRefused`] when the handshake fails or the caller is not allowed, otherwise as
    /// [`Self::intentions`]. The connection is closed then.
    pub async fn accept(&self, stream: TcpStream) -> Result<MeshStream, Error> {
        self.accept_with_alpn(stream, HTTP).await
    }

    /// Accepts a connection as [`Self::accept`] does, but offers these protocols instead of HTTP/2
    /// and HTTP/1.1.
    ///
    /// # Errors
    /// As [`Self::accept`].
    pub async fn accept_with_alpn(
        &self,
        stream: TcpStream,
        protocols: &[&str],
    ) -> Result<MeshStream, Error> {
        let stream = self.handshake(stream, protocols).await?;
        self.intentions().await?;
        match stream.peer().admit_connection() {
            Ok(()) => Ok(stream),
            Err(refusal) => Err(self.refused(format!(
                "service {} is not allowed: {refusal}",
                stream.caller()
            ))),
        }
    }

    /// Performs the TLS handshake with a caller, without deciding whether it is allowed:
    /// [`Caller::admit`] decides about each of its requests.
    ///
    /// # Errors
    /// [`Error::CallerRefused`] when the handshake fails. The connection is closed then.
    pub async fn authenticate(&self, stream: TcpStream) -> Result<MeshStream, Error> {
        self.handshake(stream, HTTP).await
    }

    /// Performs the TLS handshake and identifies the caller. Does not authorize the caller.
    async fn handshake(&self, stream: TcpStream, protocols: &[&str]) -> Result<MeshStream, Error> {
        let address = stream
            .peer_addr()
            .map_err(|error| self.refused(chain(&error)))?;

        let handshake = self.shared.settings.accept(stream, protocols);
        let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(self.refused(chain(&error))),
            Err(_elapsed) => {
                return Err(self.refused(format!("no TLS handshake within {HANDSHAKE_TIMEOUT:?}")));
            }
        };

        let peer = self
            .identify_peer(&stream, address)
            .map_err(|error| self.refused(chain(&*error)))?;

        // The token works in both directions: a denial makes the stream fail, and dropping the
        // stream ends the task that watches the caller's intentions.
        let closed = CancellationToken::new();
        let caller = Caller::new(peer, self.clone(), closed.clone());
        Ok(MeshStream::new(stream, caller, closed))
    }

    /// Reads the caller's identity from its certificate, which the handshake has verified.
    fn identify_peer(
        &self,
        stream: &TlsStream<TcpStream>,
        address: std::net::SocketAddr,
    ) -> Result<Peer, Cause> {
        let (_, session) = stream.get_ref();
        let certificate = session
            .peer_certificates()
            .and_then(<[_]>::first)
            .ok_or("no certificate")?;
        let spiffe_id = spiffe_id(certificate).unwrap_or_default();
        let service = ServiceId::parse(&spiffe_id)
            .ok_or_else(|| format!("{spiffe_id:?} is no service"))?
            .service;

        // The header is the same for all requests of the connection, so it is built once.
        let certificates = self.certificates();
        let server_certificate = certificates.first().ok_or("no own certificate")?;
        let header = client_cert_header(&server_certificate.name, certificate, &spiffe_id)?;

        Ok(Peer {
            service,
            spiffe_id,
            header,
            address,
        })
    }

    fn refused(&self, reason: String) -> Error {
        Error::CallerRefused {
            service: self.shared.service.clone(),
            reason,
        }
    }
}

/// Builds the value of `X-Forwarded-Client-Cert` in Envoy's format.
fn client_cert_header(
    server_id: &str,
    caller_certificate: &[u8],
    caller_id: &str,
) -> Result<HeaderValue, Cause> {
    // The cipher suite serves only as a way to rustls's SHA-256.
    let suite = TLS13_AES_128_GCM_SHA256.tls13().ok_or("no SHA-256")?;
    let digest = suite.common.hash_provider.hash(caller_certificate);

    let mut header = format!("By={};Hash=", escape_separators(server_id));
    for byte in digest.as_ref() {
        write!(header, "{byte:02x}")?;
    }
    write!(header, ";URI={}", escape_separators(caller_id))?;
    Ok(header.try_into()?)
}

/// Escapes the separators of `X-Forwarded-Client-Cert` in a URI.
fn escape_separators(uri: &str) -> String {
    uri.replace(',', "%2C")
        .replace(';', "%3B")
        .replace('=', "%3D")
        .replace('"', "%22")
}
