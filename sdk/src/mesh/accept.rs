//! The server side of a connection: the handshake, and who the caller is.

use std::fmt::Write as _;
use std::time::Duration;

use callboard_proto::intention::ServiceId;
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
pub(super) const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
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

    async fn handshake(&self, stream: TcpStream, protocols: &[&str]) -> Result<MeshStream, Error> {
        let address = stream
            .peer_addr()
            .map_err(|error| self.refused(chain(&error)))?;
        let handshake = tokio::time::timeout(
            HANDSHAKE_MAX,
            self.shared.settings.accept(stream, protocols),
        )
        .await;
        let stream = handshake
            .map_err(|_| self.refused(format!("no TLS handshake within {HANDSHAKE_MAX:?}")))?
            .map_err(|error| self.refused(chain(&error)))?;
        let peer = self
            .peer(&stream, address)
            .map_err(|error| self.refused(chain(&*error)))?;
        let closed = CancellationToken::new();
        Ok(MeshStream::new(
            stream,
            Caller::new(peer, self.clone(), closed.clone()),
            closed,
        ))
    }

    fn peer(
        &self,
        stream: &TlsStream<TcpStream>,
        address: std::net::SocketAddr,
    ) -> Result<Peer, Cause> {
        let certificate = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first)
            .ok_or("no certificate")?;
        let spiffe_id = spiffe_id(certificate).unwrap_or_default();
        let service = ServiceId::parse(&spiffe_id)
            .ok_or_else(|| format!("{spiffe_id:?} is no service"))?
            .service;
        let own = self
            .certificates()
            .into_iter()
            .next()
            .ok_or("no own certificate")?
            .name;
        // The format is Envoy's.
        let mut header = format!("By={};Hash=", field(&own));
        let sha256 = TLS13_AES_128_GCM_SHA256
            .tls13()
            .ok_or("no SHA-256")?
            .common
            .hash_provider;
        sha256
            .hash(certificate)
            .as_ref()
            .iter()
            .try_for_each(|byte| write!(header, "{byte:02x}"))?;
        write!(header, ";URI={}", field(&spiffe_id))?;
        Ok(Peer {
            service,
            spiffe_id,
            header: header.try_into()?,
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

/// Escapes the separators of `X-Forwarded-Client-Cert` in a URI.
fn field(uri: &str) -> String {
    uri.replace(',', "%2C")
        .replace(';', "%3B")
        .replace('=', "%3D")
        .replace('"', "%22")
}
