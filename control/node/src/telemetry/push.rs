//! Sends the metrics to servers that collect them, after every interval.
//!
//! A server that is slow or unreachable misses the interval: nothing is kept for it, and no request
//! waits for it.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::Cluster;
use callboard_cluster::timings::until_next_interval;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::Telemetry;
use super::statsd::{Dialect, datagrams};

/// How long sending may take; less than an interval.
const SEND_LIMIT: Duration = Duration::from_secs(5);

/// A server that collects metrics, with its address as `HOST:PORT`.
#[derive(Debug, Clone)]
pub enum Receiver {
    /// By UDP.
    Statsd(String),
    /// By UDP, with these tags on each metric.
    Dogstatsd(String, Vec<String>),
    /// By TCP.
    Statsite(String),
}

impl Receiver {
    fn address(&self) -> &str {
        match self {
            Receiver::Statsd(address)
            | Receiver::Dogstatsd(address, _)
            | Receiver::Statsite(address) => address,
        }
    }

    fn dialect(&self) -> Dialect<'_> {
        match self {
            Receiver::Dogstatsd(_, tags) => Dialect::Tagged(tags),
            Receiver::Statsd(_) | Receiver::Statsite(_) => Dialect::Plain,
        }
    }

    async fn send(&self, lines: Vec<String>) -> io::Result<()> {
        if let Receiver::Statsite(address) = self {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(lines.concat().as_bytes()).await?;
            return stream.shutdown().await;
        }

        let Some(address) = lookup_host(self.address()).await?.next() else {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the name has no address",
            ));
        };
        let any = if address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
        socket.connect(address).await?;
        for datagram in datagrams(lines) {
            socket.send(datagram.as_bytes()).await?;
        }
        Ok(())
    }
}

/// Sends the metrics of each interval until `stop` is cancelled.
pub async fn push(
    telemetry: Arc<Telemetry>,
    cluster: Cluster,
    receiver: Receiver,
    stop: CancellationToken,
) {
    let address = receiver.address();
    let mut failing = false;
    let interval = async || {
        tokio::time::sleep(until_next_interval()).await;
        let lines = telemetry.statsd(&cluster, receiver.dialect());
        tokio::time::timeout(SEND_LIMIT, receiver.send(lines))
            .await
            .unwrap_or_else(|late| Err(late.into()))
    };

    loop {
        let sent = tokio::select! {
            sent = interval() => sent,
            () = stop.cancelled() => return,
        };

        // Only the beginning and the end of an outage are logged.
        match &sent {
            Err(error) if !failing => {
                warn!(address, %error, "sending metrics failed; trying again every interval");
            }
            Ok(()) if failing => info!(address, "metrics are sent again"),
            _ => {}
        }
        failing = sent.is_err();
    }
}
