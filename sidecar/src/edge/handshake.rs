//! Admits a new connection to a port of the edge: the PROXY protocol, the limit of its client, and
//! TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::LazyConfigAcceptor;

use super::rules::{EdgePort, PortRules};
use crate::clients::client_io::ClientStream;
use crate::clients::limits::Limit;
use crate::clients::outside::{OutsideConnection, address_text};
use crate::clients::proxy_protocol::{self, SocketAddresses};
use crate::clients::usage::ConnectionSlot;
use crate::ports::socket::Socket;
use crate::upstreams::upstream::WorkerUpstream;
use crate::worker::Worker;

/// The time from a new connection to the end of its TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The first byte of every TLS handshake (RFC 8446 section 5.1).
const HANDSHAKE_RECORD: u8 = 0x16;

impl EdgePort {
    /// Admits a new connection, which holds `permit`. An error means that it is closed.
    pub(crate) async fn open(
        &self,
        mut socket: Socket,
        permit: OwnedSemaphorePermit,
        worker: &Worker,
    ) -> io::Result<(ClientStream, OutsideConnection)> {
        let rules = self.rules();
        let (ends, has_stated_tls) = client_addresses(&mut socket, &rules).await?;
        let peer = ends.source.ip().to_canonical();

        // A trusted proxy stands for many clients, so its connections have no limit of their own.
        // Other peers are counted before the handshake, which is the expensive step.
        let slot = if rules.trusted_proxies.contains(peer) {
            None
        } else {
            let usage = self.clients.usage_of(peer);
            let Some(slot) = usage.connect(rules.client_connections_max, &worker.capacity.reached)
            else {
                worker.counters.over_limit.fetch_add(1, Relaxed);
                return Err(io::Error::other("client_connections_max is reached"));
            };
            Some(slot)
        };

        let stream = match (&rules.tls, socket) {
            (Some(config), Socket::Tcp(socket)) => {
                // Plain HTTP can be redirected. A TCP port has no way to do that.
                let allows_plain = rules.tcp.is_none();
                let accepting = accept_tls(socket, config, slot.as_ref(), allows_plain);
                let accepted = tokio::time::timeout(HANDSHAKE_MAX, accepting).await;
                if accepted.is_err() {
                    worker.capacity.reached.record(Limit::HandshakeTime);
                }
                accepted
                    .unwrap_or_else(|elapsed| Err(elapsed.into()))
                    .inspect_err(|_| _ = worker.counters.failed_handshakes.fetch_add(1, Relaxed))?
            }
            (_, socket) => ClientStream::Plain(socket),
        };

        let connection = OutsideConnection {
            ends: SocketAddresses {
                source: SocketAddr::new(peer, ends.source.port()),
                destination: canonical(ends.destination),
            },
            peer_text: address_text(peer),
            is_tls: has_stated_tls || matches!(stream, ClientStream::Tls(_)),
            slot,
            _permit: permit,
        };
        Ok((stream, connection))
    }

    /// Returns the service of a TCP port.
    pub(crate) fn tcp_upstream(&self) -> Option<Arc<WorkerUpstream>> {
        Some(Arc::clone(&self.rules().tcp.as_ref()?[self.worker]))
    }
}

/// A port on all addresses shows a client of IPv4 with an address of IPv6.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Returns both ends of the connection, or those that a listed load balancer states. The flag
/// says whether that load balancer has ended TLS.
async fn client_addresses(
    socket: &mut Socket,
    rules: &PortRules,
) -> io::Result<(SocketAddresses, bool)> {
    let ends = match &socket {
        Socket::Tcp(socket) => SocketAddresses::of(socket),
        Socket::Unix(_) => None,
    };
    let ends = ends.ok_or(io::ErrorKind::NotConnected)?;
    let peer = ends.source.ip().to_canonical();
    if !rules.proxy_protocol_from.contains(peer) {
        return Ok((ends, false));
    }

    let stated = proxy_protocol::read(socket).await;
    // Other errors are those of a health check that only connects.
    if let Err(error) = &stated
        && error.kind() == io::ErrorKind::InvalidData
    {
        tracing::warn!(
            %peer,
            %error,
            hint = "turn it on at that load balancer, or remove it from proxy_protocol_from",
            "closed a connection without a valid header of the PROXY protocol"
        );
    }

    // A health check with a header states no client.
    let stated = stated?;
    Ok((stated.ends.unwrap_or(ends), stated.is_tls))
}

/// Performs the TLS handshake. With `allows_plain`, a client that begins none stays in plaintext,
/// so that it can be redirected.
async fn accept_tls(
    socket: TcpStream,
    config: &Arc<ServerConfig>,
    slot: Option<&ConnectionSlot>,
    allows_plain: bool,
) -> io::Result<ClientStream> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    if allows_plain && first != [HANDSHAKE_RECORD] {
        return Ok(ClientStream::Plain(Socket::Tcp(socket)));
    }
    let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;

    // The signature is the expensive step, and `into_stream` makes it. A client gets one for each
    // turn of the worker, so that a flood of its handshakes does not delay the other clients.
    let turn = match slot {
        Some(slot) => Some(slot.usage().signing.lock().await),
        None => None,
    };
    let finishing = hello.into_stream(Arc::clone(config));
    tokio::task::yield_now().await;
    drop(turn);

    Ok(ClientStream::Tls(Box::new(finishing.await?)))
}
