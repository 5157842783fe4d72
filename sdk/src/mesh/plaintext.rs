//! Decides what a port of the mesh serves to callers without a certificate: everything while its
//! service is in permissive mode, and otherwise only its exposed paths.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use tokio::net::TcpStream;

use super::accept::{HANDSHAKE_RECORD, HANDSHAKE_TIMEOUT};
use super::prepare::CLIENT_CERT;
use crate::net::remove_header;
use crate::watch::declarations::Declarations;

/// How long a TCP caller may be silent before it counts as one that waits for the server's
/// greeting.
const GREETING_AFTER: Duration = Duration::from_secs(1);

/// The rules for plaintext at one port.
#[derive(Debug, Clone)]
pub struct Plaintext {
    declarations: Declarations,
    service: Arc<str>,
    exposed: Arc<[String]>,
}

impl Plaintext {
    /// The text for a caller whose request is refused.
    pub const REFUSAL: &str = super::refuse::PLAINTEXT_TEXT;

    /// Waits until the mode of the service is known.
    pub async fn new(declarations: Declarations, service: &str, exposed: &[String]) -> Self {
        declarations.known().await;
        Self {
            declarations,
            service: service.into(),
            exposed: exposed.into(),
        }
    }

    /// Returns the service of the port.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Returns whether a new connection is served in plaintext. Otherwise the TLS handshake decides
    /// about it.
    ///
    /// # Errors
    /// When the connection breaks. Also when a caller that needs TLS ends it without a byte, as a
    /// probe of the port does: that is no refused call.
    pub async fn accepts(&self, stream: &TcpStream, is_http: bool) -> io::Result<bool> {
        let has_exposed_paths = is_http && !self.exposed.is_empty();
        let is_allowed = has_exposed_paths || self.declarations.is_permissive(&self.service);

        let timeout = if is_http && is_allowed {
            HANDSHAKE_TIMEOUT
        } else {
            GREETING_AFTER
        };
        let mut first = [0];
        match tokio::time::timeout(timeout, stream.peek(&mut first)).await {
            Ok(Ok(0)) if !is_allowed => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the caller closed the connection without sending anything",
            )),
            Ok(peeked) => peeked.map(|_| is_allowed && first != [HANDSHAKE_RECORD]),
            // In TLS the caller speaks first, so a silent caller does not use it.
            Err(_elapsed) => Ok(is_allowed),
        }
    }

    /// Returns whether a request is one for an exposed path.
    pub fn exposes<B>(&self, request: &Request<B>) -> bool {
        matches!(*request.method(), Method::GET | Method::HEAD)
            && !request.headers().contains_key(http::header::UPGRADE)
            && self.exposed.iter().any(|path| path == request.uri().path())
    }

    /// Returns whether a plaintext request is served, and removes any claim to be a caller of the
    /// mesh from it.
    pub fn admit<B>(&self, request: &mut Request<B>) -> bool {
        remove_header(request.headers_mut(), &CLIENT_CERT);
        self.exposes(request) || self.declarations.is_permissive(&self.service)
    }
}
