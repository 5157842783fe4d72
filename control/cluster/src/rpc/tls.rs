//! TLS for internal requests.
//!
//! It is all or nothing: a node with a certificate refuses connections without TLS, so a host without one cannot write to
//! the Raft log. [`Tls`] decides which certificates are presented and required.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::caller::Role;
use crate::sockets::Stream;
use crate::tls::Tls;

/// How long the handshake of an accepted connection may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// The certificates, and the name for which the other node's certificate must be valid.
#[derive(Clone)]
pub struct RpcTls {
    tls: Arc<Tls>,
    name: ServerName<'static>,
}

impl RpcTls {
    /// TLS with these certificates; `name` is checked where host names are verified.
    ///
    /// # Errors
    /// When `name` is not a host name.
    pub fn new(tls: Arc<Tls>, name: &str) -> Result<RpcTls, String> {
        let name = ServerName::try_from(name.to_owned()).map_err(|error| format!("{name:?}: {error}"))?;
        Ok(RpcTls { tls, name })
    }
}

/// The server side of a handshake, if TLS is enabled, and what the caller may ask for.
pub(super) async fn accept(tls: Option<&RpcTls>, stream: Box<dyn Stream>) -> io::Result<(Box<dyn Stream>, Role)> {
    let Some(RpcTls { tls, name }) = tls else { return Ok((stream, Role::Server)) };
    let handshake = TlsAcceptor::from(tls.server_config()).accept(stream);
    let Ok(stream) = tokio::time::timeout(HANDSHAKE_MAX, handshake).await else {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "timed out"));
    };
    let stream = stream?;
    let role = match tls.verifies_server_names() {
        false => Role::Server,
        true => Role::of(stream.get_ref().1.peer_certificates().and_then(<[_]>::first), name),
    };
    Ok((Box::new(stream), role))
}

/// The client side of a handshake, if TLS is enabled. The caller limits the time. The certificate of a client agent has
/// another name than those of servers.
pub(super) async fn connect(
    tls: Option<&RpcTls>,
    stream: Box<dyn Stream>,
    to_agent: bool,
) -> io::Result<Box<dyn Stream>> {
    let Some(RpcTls { tls, name }) = tls else { return Ok(stream) };
    let config = if to_agent { tls.config_for_agents() } else { tls.client_config() };
    Ok(Box::new(TlsConnector::from(config).connect(name.clone(), stream).await?))
}
