//! The server side of a connection: the handshake, and who the caller is.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use callboard_proto::intention::ServiceId;
use data_encoding::HEXLOWER;
use http::HeaderValue;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::caller::{Caller, Peer};
use super::identity::Mesh;
use super::peer_verifier::Gate;
use super::refuse::{HTTP2_PREFACE, close, plaintext_reply};
use super::stream::MeshStream;
use crate::error::{Cause, Error, Rejection, chain, explain_tls};
use crate::net::spiffe_id;
use crate::route::rbac::Refusal;

/// How long a TLS handshake may take.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The ALPN names of HTTP.
const HTTP: &[&str] = &["h2", "http/1.1"];
/// The first byte of a TLS connection (RFC 8446 section 5.1).
pub(super) const HANDSHAKE_RECORD: u8 = 22;

/// A connection that was not accepted, with what its server counts about it.
#[derive(Debug)]
pub struct RefusedCaller {
    /// The service in the caller's certificate, if the intentions have denied it.
    pub caller: Option<String>,
    /// The reason, unless the connection merely failed.
    pub rejection: Option<Rejection>,
    /// The error for the log.
    pub error: Error,
}

impl From<Error> for RefusedCaller {
    fn from(error: Error) -> Self {
        Self {
            caller: None,
            rejection: None,
            error,
        }
    }
}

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
        let accepted = self.admit_connection(stream, protocols).await;
        accepted.map_err(|refused| refused.error)
    }

    /// Performs the TLS handshake with a caller, without deciding whether it is allowed:
    /// [`Caller::admit`] decides about each of its requests.
    ///
    /// # Errors
    /// [`Error::CallerRefused`] when the handshake fails. The connection is closed then.
    pub async fn authenticate(&self, stream: TcpStream) -> Result<MeshStream, Error> {
        let accepted = self.handshake(stream, HTTP, None).await;
        accepted.map_err(|refused| refused.error)
    }

    /// As [`Self::authenticate`] for HTTP, and otherwise as [`Self::accept_with_alpn`] without a
    /// protocol.
    pub(crate) async fn open(
        &self,
        stream: TcpStream,
        is_http: bool,
    ) -> Result<MeshStream, Box<RefusedCaller>> {
        if is_http {
            self.handshake(stream, HTTP, None).await
        } else {
            self.admit_connection(stream, &[]).await
        }
    }

    /// Performs the TLS handshake, which fails for a caller that the intentions do not allow.
    async fn admit_connection(
        &self,
        stream: TcpStream,
        protocols: &[&str],
    ) -> Result<MeshStream, Box<RefusedCaller>> {
        let intentions = self.intentions().await.map_err(RefusedCaller::from)?;
        let gate = Arc::new(Gate {
            authorize: Box::new(move |caller: &str| intentions.authorize(caller, None)),
            refused: OnceLock::new(),
        });
        let opened = self
            .handshake(stream, protocols, Some(Arc::clone(&gate)))
            .await;
        if let Some((caller, refusal)) = gate.refused.get() {
            return Err(self.denied(caller, *refusal));
        }

        // From here on, the connection follows changes of the intentions.
        let stream = opened?;
        match stream.peer().admit_connection() {
            Ok(()) => Ok(stream),
            Err(refusal) => Err(self.denied(stream.caller(), refusal)),
        }
    }

    /// Performs the TLS handshake and identifies the caller. Only `gate` authorizes the caller.
    async fn handshake(
        &self,
        stream: TcpStream,
        protocols: &[&str],
        gate: Option<Arc<Gate>>,
    ) -> Result<MeshStream, Box<RefusedCaller>> {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let address = stream.peer_addr().map_err(|error| self.failed(&error))?;
        let stream = self
            .unless_plaintext(stream, address, protocols == HTTP, deadline)
            .await?;

        let acceptor = self.shared.settings.acceptor(protocols, gate);
        let acceptor = acceptor.map_err(|error| self.failed(&error))?;
        let stream = match timeout_at(deadline, acceptor.accept(stream).into_fallible()).await {
            Ok(Ok(stream)) => stream,
            Ok(Err((error, stream))) => {
                // The handshake has sent its alert.
                close(stream, &[]).await;
                return Err(self.failed(&explain_tls(error, true)));
            }
            Err(_elapsed) => {
                let reason = format!("no TLS handshake within {HANDSHAKE_TIMEOUT:?}");
                return Err(self.refused(None, reason));
            }
        };

        let peer = self
            .identify_peer(&stream, address)
            .map_err(|error| self.failed(&*error))?;

        // The token works in both directions: a denial makes the stream fail, and dropping the
        // stream ends the task that watches the caller's intentions.
        let closed = CancellationToken::new();
        let caller = Caller::new(peer, self.clone(), closed.clone());
        Ok(MeshStream::new(stream, caller, closed))
    }

    /// Waits for the first bytes, and refuses a caller that does not begin a TLS handshake.
    async fn unless_plaintext(
        &self,
        stream: TcpStream,
        address: std::net::SocketAddr,
        is_http: bool,
        deadline: Instant,
    ) -> Result<TcpStream, Box<RefusedCaller>> {
        let mut first = [0; HTTP2_PREFACE.len()];
        let (length, what) = match timeout_at(deadline, stream.peek(&mut first)).await {
            Ok(Err(error)) => return Err(self.failed(&error)),
            // The handshake reports the end of the stream.
            Ok(Ok(length)) if length == 0 || first[0] == HANDSHAKE_RECORD => return Ok(stream),
            Ok(Ok(length)) => (length, "calls in plaintext".to_owned()),
            // It may wait for the greeting of a database.
            Err(_elapsed) => (
                0,
                format!("began no TLS handshake within {HANDSHAKE_TIMEOUT:?}"),
            ),
        };

        close(stream, &plaintext_reply(&first[..length], is_http)).await;
        let reason = format!(
            "{} {what}, and the service accepts only mutual TLS; give the caller a sidecar, or set \
             MutualTLSMode to permissive",
            address.ip()
        );
        let rejection = (length > 0).then_some(Rejection::Plaintext);
        Err(self.refused(rejection, reason))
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

    fn denied(&self, caller: &str, refusal: Refusal) -> Box<RefusedCaller> {
        let reason = format!("service {caller} is not allowed: {refusal}");
        let mut refused = self.refused(Some(Rejection::Denied), reason);
        refused.caller = Some(caller.to_owned());
        refused
    }

    fn failed(&self, error: &(dyn std::error::Error + 'static)) -> Box<RefusedCaller> {
        // A stranger's certificate makes no call to the service.
        let rejection = Rejection::of(error).filter(|it| *it != Rejection::CertificateUntrusted);
        self.refused(rejection, chain(error))
    }

    fn refused(&self, rejection: Option<Rejection>, reason: String) -> Box<RefusedCaller> {
        let service = self.shared.service.clone();
        Box::new(RefusedCaller {
            caller: None,
            rejection,
            error: Error::CallerRefused { service, reason },
        })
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

    let header = format!(
        "By={};Hash={};URI={}",
        escape_separators(server_id),
        HEXLOWER.encode(digest.as_ref()),
        escape_separators(caller_id)
    );
    Ok(header.try_into()?)
}

/// Escapes the separators of `X-Forwarded-Client-Cert` in a URI.
fn escape_separators(uri: &str) -> String {
    uri.replace(',', "%2C")
        .replace(';', "%3B")
        .replace('=', "%3D")
        .replace('"', "%22")
}
