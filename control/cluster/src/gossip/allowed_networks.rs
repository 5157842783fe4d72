//! Limits gossip to the addresses of `serf_lan_allowed_cidrs`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use callboard_consensus::transport::BoxFuture;

use crate::gossip::GossipSockets;
use crate::refusals::Refusals;
use crate::sockets::{Datagrams, Listener, Stream};

/// Sockets that drop the connections and datagrams of other addresses, and log them.
#[must_use]
pub fn only_from(
    sockets: GossipSockets,
    is_allowed: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
) -> GossipSockets {
    let refusals = Refusals::default();
    let admits = Arc::new(move |from: SocketAddr| {
        let is_allowed = is_allowed(from.ip().to_canonical());
        if !is_allowed {
            refusals.log(
                from.ip(),
                "gossip",
                "the address is outside serf_lan_allowed_cidrs",
            );
        }
        is_allowed
    });

    let udp = Arc::new(Filtered {
        socket: sockets.udp,
        admits: admits.clone(),
    });
    GossipSockets {
        udp,
        tcp: Box::new(Filtered {
            socket: sockets.tcp,
            admits,
        }),
        dialer: sockets.dialer,
    }
}

struct Filtered<S> {
    socket: S,
    admits: Arc<dyn Fn(SocketAddr) -> bool + Send + Sync>,
}

impl Listener for Filtered<Box<dyn Listener>> {
    fn port(&self) -> u16 {
        self.socket.port()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let (stream, from) = self.socket.accept().await?;
                if (self.admits)(from) {
                    return Ok((stream, from));
                }
            }
        })
    }
}

impl Datagrams for Filtered<Arc<dyn Datagrams>> {
    fn send_to<'a>(
        &'a self,
        datagram: &'a [u8],
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<usize>> {
        self.socket.send_to(datagram, to)
    }

    fn recv_from<'a>(
        &'a self,
        into: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let (length, from) = self.socket.recv_from(into).await?;
                if (self.admits)(from) {
                    return Ok((length, from));
                }
            }
        })
    }
}
