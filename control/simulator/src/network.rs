//! A network in memory with delay, loss and cut links.
//!
//! Datagrams are lost and overtake each other. Connections behave like TCP: lost bytes arrive
//! later, also after a cut link has returned and their sender has given up, or the connection
//! breaks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::sockets::{Datagrams, Dialer, Listener, Stream};
use callboard_consensus::transport::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::system::millis;

/// The time after which lost bytes of a connection are sent again.
const RETRANSMIT: Duration = Duration::from_millis(200);
/// The maximum number of bytes that travel together.
const WINDOW: usize = 4096;

/// Bound sockets, each with the token that signals the death of its process.
type Bound<T> = BTreeMap<SocketAddr, (UnboundedSender<(T, SocketAddr)>, CancellationToken)>;

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) links: Mutex<Links>,
    listeners: Mutex<Bound<Box<dyn Stream>>>,
    receivers: Mutex<Bound<Vec<u8>>>,
}

/// The faults of the network.
#[derive(Default)]
pub(crate) struct Links {
    /// The cut links, as source and destination.
    pub(crate) cut: BTreeSet<(IpAddr, IpAddr)>,
    /// The links on which a firewall drops datagrams.
    pub(crate) udp_closed: BTreeSet<(IpAddr, IpAddr)>,
    /// The links on which a firewall drops the connections that the source has opened.
    pub(crate) tcp_closed: BTreeSet<(IpAddr, IpAddr)>,
    /// Whether connections hang on a cut link. Otherwise they break after a while.
    pub(crate) hangs: bool,
    /// The share of lost packets.
    pub(crate) loss: f64,
    /// The maximum extra latency of a packet, in milliseconds.
    pub(crate) delay: u64,
}

impl Links {
    /// Whether each of two hosts can open connections to the other.
    pub(crate) fn connect(&self, one: IpAddr, other: IpAddr) -> bool {
        [(one, other), (other, one)]
            .iter()
            .all(|link| !self.cut.contains(link) && !self.tcp_closed.contains(link))
    }

    fn drops(&self, link: (IpAddr, IpAddr), packet: Packet) -> bool {
        let is_closed = match packet {
            Packet::Datagram => self.udp_closed.contains(&link),
            Packet::FromCaller => self.tcp_closed.contains(&link),
            Packet::ToCaller => self.tcp_closed.contains(&(link.1, link.0)),
        };
        is_closed || self.cut.contains(&link)
    }
}

/// What a firewall tells apart.
#[derive(Clone, Copy)]
enum Packet {
    Datagram,
    /// A part of a connection, from the host that has opened it.
    FromCaller,
    ToCaller,
}

impl Network {
    /// Takes the time of one packet, and returns whether it arrives.
    async fn carries(&self, link: (IpAddr, IpAddr), packet: Packet) -> bool {
        let delay = millis(1..3 + self.links.lock().delay);
        sleep(delay).await;
        let links = self.links.lock();
        !links.drops(link, packet) && fastrand::f64() >= links.loss
    }

    async fn deliver(&self, link: (IpAddr, IpAddr), packet: Packet) -> io::Result<()> {
        while !self.carries(link, packet).await {
            if !self.links.lock().hangs && fastrand::u8(..8) == 0 {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            sleep(RETRANSMIT).await;
        }
        Ok(())
    }

    /// Carries one direction of a connection.
    async fn pump(
        &self,
        link: (IpAddr, IpAddr),
        packet: Packet,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut bytes = vec![0; WINDOW];
        loop {
            let length = from.read(&mut bytes).await?;
            self.deliver(link, packet).await?;
            if length == 0 {
                return to.shutdown().await;
            }
            to.write_all(&bytes[..length]).await?;
        }
    }
}

/// The network as one process sees it.
#[derive(Clone)]
pub(crate) struct Interface {
    pub(crate) network: Arc<Network>,
    pub(crate) ip: IpAddr,
    pub(crate) dead: CancellationToken,
}

impl Interface {
    pub(crate) fn listen(&self, port: u16) -> Box<dyn Listener> {
        Box::new(self.bind(port, &self.network.listeners))
    }

    pub(crate) fn receive(&self, port: u16) -> Arc<dyn Datagrams> {
        Arc::new(self.bind(port, &self.network.receivers))
    }

    fn bind<T>(&self, port: u16, bound: &Mutex<Bound<T>>) -> Socket<T> {
        let (sender, arrived) = unbounded_channel();
        bound
            .lock()
            .insert((self.ip, port).into(), (sender, self.dead.clone()));
        Socket {
            interface: self.clone(),
            port,
            arrived: arrived.into(),
        }
    }
}

impl Dialer for Interface {
    /// Opens a simulated TCP connection, whose bytes are subject to the faults of the network. It
    /// is refused if no live process listens at `to`.
    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        let Interface { network, ip, dead } = self.clone();
        Box::pin(async move {
            // The handshake takes one round trip.
            let out = (ip, to.ip());
            let back = (to.ip(), ip);
            network.deliver(out, Packet::FromCaller).await?;
            network.deliver(back, Packet::ToCaller).await?;
            let listener = network.listeners.lock().get(&to).cloned();
            let listener = listener
                .filter(|(_, other_dead)| !other_dead.is_cancelled() && !dead.is_cancelled());
            let (accept, other_dead) = listener.ok_or(io::ErrorKind::ConnectionRefused)?;

            // Each end has a pipe of its own, and a task carries the bytes between the two, until
            // either process dies.
            let (client, near) = duplex(WINDOW);
            let (server, far) = duplex(WINDOW);
            accept
                .send((Box::new(server), (ip, 0).into()))
                .map_err(|_closed| io::ErrorKind::ConnectionRefused)?;

            tokio::spawn(async move {
                let near = split(near);
                let far = split(far);
                let both = async {
                    tokio::try_join!(
                        network.pump(out, Packet::FromCaller, near.0, far.1),
                        network.pump(back, Packet::ToCaller, far.0, near.1)
                    )
                };
                tokio::select! {
                    biased;
                    () = dead.cancelled() => {}
                    () = other_dead.cancelled() => {}
                    _ = both => {}
                }
            });
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}

struct Socket<T> {
    interface: Interface,
    port: u16,
    arrived: tokio::sync::Mutex<UnboundedReceiver<(T, SocketAddr)>>,
}

impl<T> Socket<T> {
    async fn next(&self) -> (T, SocketAddr) {
        match self.arrived.lock().await.recv().await {
            Some(arrived) => arrived,
            // The next process has the port.
            None => std::future::pending().await,
        }
    }
}

impl Listener for Socket<Box<dyn Stream>> {
    fn port(&self) -> u16 {
        self.port
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async { Ok(self.next().await) })
    }
}

impl Datagrams for Socket<Vec<u8>> {
    fn send_to<'a>(
        &'a self,
        datagram: &'a [u8],
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<usize>> {
        let Interface { network, ip, dead } = self.interface.clone();
        let port = self.port;
        let bytes = datagram.to_vec();
        tokio::spawn(async move {
            if !dead.is_cancelled()
                && network.carries((ip, to.ip()), Packet::Datagram).await
                && let Some((receiver, _)) = network.receivers.lock().get(&to)
            {
                // A datagram to a closed socket is lost.
                let _ = receiver.send((bytes, (ip, port).into()));
            }
        });
        Box::pin(async { Ok(datagram.len()) })
    }

    fn recv_from<'a>(
        &'a self,
        into: &'a mut [u8],
    ) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async {
            let (datagram, from) = self.next().await;
            Ok((io::Read::read(&mut &datagram[..], into)?, from))
        })
    }
}
