//! The connection of a client from outside, as the edge knows it before its first request.

use std::net::IpAddr;

use http::HeaderValue;
use tokio::sync::OwnedSemaphorePermit;

use super::proxy_protocol::SocketAddresses;
use super::usage::ConnectionSlot;

/// It lives as long as the socket, also after an upgrade to a WebSocket.
pub(crate) struct OutsideConnection {
    /// With the PROXY protocol, those of the connection to the load balancer.
    pub(crate) ends: SocketAddresses,
    /// The address of the peer, ready for the forwarding headers.
    pub(crate) peer_text: HeaderValue,
    pub(crate) is_tls: bool,
    /// Its share of the limits of the peer. A trusted proxy has none, because it stands for many
    /// clients.
    pub(crate) slot: Option<ConnectionSlot>,
    /// Its share of `connections_max`.
    pub(crate) _permit: OwnedSemaphorePermit,
}

impl OutsideConnection {
    pub(crate) fn peer(&self) -> IpAddr {
        self.ends.source.ip()
    }

    /// Returns whether the peer is a trusted proxy.
    pub(crate) fn is_proxy(&self) -> bool {
        self.slot.is_none()
    }
}

/// Returns an address as the value of a header.
pub(crate) fn address_text(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).expect("an address is a valid header value")
}
