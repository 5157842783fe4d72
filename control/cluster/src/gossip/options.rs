//! The settings and sockets of the gossip task.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, UdpSocket};

use crate::sockets::{Datagrams, Dialer, Listener, TcpDialer};

/// Settings of gossip.
#[derive(Debug, Clone, Copy)]
pub struct GossipOptions {
    /// How long a failed member stays in the list (Consul's `reconnect_timeout`).
    pub failed_retention: Duration,
    /// Whether this node measures its network coordinate.
    pub coordinates: bool,
}

/// The sockets of gossip, both on the same port.
pub struct GossipSockets {
    /// Carries datagrams.
    pub udp: Arc<dyn Datagrams>,
    /// Carries whole member lists.
    pub tcp: Box<dyn Listener>,
    /// Connects to other nodes, for internal requests too.
    pub dialer: Arc<dyn Dialer>,
}

impl GossipSockets {
    /// Sockets of the system.
    #[must_use]
    pub fn new(udp: UdpSocket, tcp: TcpListener) -> GossipSockets {
        GossipSockets {
            udp: Arc::new(udp),
            tcp: Box::new(tcp),
            dialer: Arc::new(TcpDialer),
        }
    }
}
