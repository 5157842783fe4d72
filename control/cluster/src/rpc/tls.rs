//! TLS for internal requests.
//!
//! It is all or nothing: a node with a certificate refuses connections without TLS, so a host
//! without one cannot write to the Raft log. [`Tls`] decides which certificates are presented and
//! required. A node without a certificate uses its gossip keys instead.
//!
//! With `auto_encrypt`, a client agent states by ALPN that it asks for a certificate or has an
//! issued one. Such a connection is never that of a server, and the roots of the mesh count for no
//! other connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::caller::Role;
use crate::gossip::Keyring;
use crate::rpc::certificate_issuer::CertificateIssuer;
use crate::sockets::Stream;
use crate::tls::Tls;

/// How long the handshake of an accepted connection may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// The protocol of a caller that asks for a certificate.
const APPLICANT: &[u8] = b"callboard-applicant";
/// The protocol of a caller with a certificate that the servers issued.
const ISSUED: &[u8] = b"callboard-agent";

/// What the handshake shows about a caller.
pub(crate) enum Admission {
    /// It meets the settings of `tls.internal_rpc`.
    As(Role),
    /// It has the issued certificate of the client agent with this name.
    Agent(HeaderValue),
    /// It has shown nothing.
    Applicant,
}

/// The certificates, and the name for which the other node's certificate must be valid.
#[derive(Clone)]
pub struct RpcTls {
    tls: Arc<Tls>,
    pub(crate) name: ServerName<'static>,
    /// The protocol of outgoing connections, if it is not the usual one.
    protocol: Option<&'static [u8]>,
}

impl RpcTls {
    /// TLS with these certificates; `name` is checked where host names are verified.
    ///
    /// # Errors
    /// When `name` is not a host name.
    pub fn new(tls: Arc<Tls>, name: &str) -> Result<RpcTls, String> {
        let name =
            ServerName::try_from(name.to_owned()).map_err(|error| format!("{name:?}: {error}"))?;
        Ok(RpcTls {
            tls,
            name,
            protocol: None,
        })
    }

    /// For a client agent whose certificate the servers issue.
    #[must_use]
    pub fn with_issued_certificate(self) -> RpcTls {
        RpcTls {
            protocol: Some(ISSUED),
            ..self
        }
    }

    /// For the request for that certificate.
    pub(crate) fn for_certificate_request(&self) -> RpcTls {
        RpcTls {
            protocol: Some(APPLICANT),
            ..self.clone()
        }
    }
}

/// The server side of a handshake, and what the caller may ask for.
pub(crate) async fn accept(
    tls: Option<&RpcTls>,
    keyring: &Keyring,
    issuer: Option<&dyn CertificateIssuer>,
    stream: Box<dyn Stream>,
) -> io::Result<(Box<dyn Stream>, Admission)> {
    let accepting = async {
        match tls {
            Some(tls) => handshake(tls, issuer, stream).await,
            // All nodes have the same keys, so a key does not tell an agent from a server.
            None => Ok((keyring.accept(stream).await?, Admission::As(Role::Server))),
        }
    };
    let accepted = tokio::time::timeout(HANDSHAKE_MAX, Box::pin(accepting)).await;
    accepted.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "timed out")))
}

/// Performs the TLS handshake of an incoming RPC connection, and determines the rights of the
/// caller. Its first ALPN protocol selects the configuration: `APPLICANT` to ask for a certificate
/// (`auto_encrypt`), `ISSUED` to show such a certificate, any other for the usual one.
async fn handshake(
    RpcTls { tls, name, .. }: &RpcTls,
    issuer: Option<&dyn CertificateIssuer>,
    stream: Box<dyn Stream>,
) -> io::Result<(Box<dyn Stream>, Admission)> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let protocol = start
        .client_hello()
        .alpn()
        .and_then(|mut offered| offered.next())
        .map(<[u8]>::to_vec);

    match (protocol.as_deref(), issuer) {
        (Some(APPLICANT | ISSUED), None) => Err(io::Error::other(
            "the caller needs auto_encrypt.allow_tls on this server",
        )),
        // A caller that asks for its first certificate has none to show.
        (Some(APPLICANT), Some(_)) => {
            let stream = start
                .into_stream(tls.server_config_for(APPLICANT, None)?.into())
                .await?;
            Ok((Box::new(stream), Admission::Applicant))
        }

        // The roots of the mesh also sign certificates of services, so this one must name a node.
        (Some(ISSUED), Some(issuer)) => {
            let stream = start
                .into_stream(tls.server_config_for(ISSUED, Some(issuer.roots()))?.into())
                .await?;
            let node = stream
                .get_ref()
                .1
                .peer_certificates()
                .and_then(|chain| issuer.node_of(chain.first()?));
            let node = node
                .ok_or_else(|| io::Error::other("the certificate is not that of a client agent"))?;
            Ok((
                Box::new(stream),
                Admission::Agent(node.try_into().map_err(io::Error::other)?),
            ))
        }
        _ => {
            let stream = start.into_stream(tls.server_config()).await?;
            // Without verified names, every caller that passes the handshake counts as a server.
            let role = if tls.verifies_server_names() {
                let certificates = stream.get_ref().1.peer_certificates();
                Role::of(certificates.and_then(<[_]>::first), name)
            } else {
                Role::Server
            };
            Ok((Box::new(stream), Admission::As(role)))
        }
    }
}

/// The client side of a handshake. The caller limits the time. The certificate of a client agent
/// has another name than those of servers.
pub(super) async fn connect(
    RpcTls {
        tls,
        name,
        protocol,
    }: &RpcTls,
    stream: Box<dyn Stream>,
    to_agent: bool,
) -> io::Result<Box<dyn Stream>> {
    let mut config = if to_agent {
        tls.config_for_agents()
    } else {
        tls.client_config()
    };
    if let Some(protocol) = *protocol {
        if protocol == ISSUED && !config.client_auth_cert_resolver.has_certs() {
            return Err(io::Error::other(
                "the servers have not issued a certificate to this agent yet (auto_encrypt)",
            ));
        }
        Arc::make_mut(&mut config).alpn_protocols = vec![protocol.to_vec()];
    }

    Ok(Box::new(
        TlsConnector::from(config)
            .connect(name.clone(), stream)
            .await?,
    ))
}
