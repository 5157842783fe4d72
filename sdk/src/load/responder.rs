//! Responds to load probes over UDP, without involving the application.
//!
//! A reply is as long as its request, so a forged sender address cannot amplify traffic. Malformed
//! requests get no reply, and nothing is stored per sender. Advertise the port with
//! [`crate::Service::probed_on`].

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{ToSocketAddrs, UdpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::packet::{PACKET_LEN, Packet};
use super::reporter::LoadReporter;

/// The pause after a socket error, so that a persistent one does not busy-loop.
const PAUSE: Duration = Duration::from_millis(10);

/// Responds to probes until it is dropped.
#[derive(Debug)]
#[must_use = "probes are served only while this is held"]
pub struct Responder {
    address: SocketAddr,
    _end: DropGuard,
}

impl Responder {
    /// Binds a UDP socket (port 0 for any free one) and responds to probes with the load of
    /// `reporter`. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// When the address cannot be bound; nothing was started then.
    pub async fn bind(reporter: LoadReporter, address: impl ToSocketAddrs) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        let address = socket.local_addr()?;
        let end = CancellationToken::new();
        let ended = end.clone();
        tokio::spawn(async move { ended.run_until_cancelled(respond(socket, reporter)).await });
        Ok(Self {
            address,
            _end: end.drop_guard(),
        })
    }

    /// Returns the bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the bound port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }
}

async fn respond(socket: UdpSocket, reporter: LoadReporter) {
    // One byte longer than a packet, to detect longer datagrams.
    let mut bytes = [0; PACKET_LEN + 1];
    loop {
        let (len, sender) = match socket.recv_from(&mut bytes).await {
            Ok(received) => received,
            // Windows reports here that the receiver of an earlier reply has closed its port.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => continue,
            Err(error) => {
                debug!(%error, "could not receive load probes; retrying");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };

        let Some(Packet::Ask { nonce }) = Packet::read(&bytes[..len]) else {
            continue;
        };
        let reply = Packet::Reply {
            nonce,
            load: reporter.load(),
        };
        if let Err(error) = socket.send_to(&reply.bytes(), sender).await {
            debug!(%error, "could not respond to load probe");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_valid_requests_are_answered() {
        let reporter = LoadReporter::new();
        let responder = Responder::bind(reporter.clone(), "127.0.0.1:0")
            .await
            .unwrap();
        let _serving = (reporter.begin(), reporter.begin());
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.connect(responder.address()).await.unwrap();
        let mut long = Packet::Ask { nonce: 1 }.bytes().to_vec();
        long.push(0);
        let load = reporter.load();
        let strange = [
            b"".to_vec(),
            b"CBLD".to_vec(),
            long,
            Packet::Reply { nonce: 2, load }.bytes().to_vec(),
        ];
        for bytes in strange {
            socket.send(&bytes).await.unwrap();
        }
        socket
            .send(&Packet::Ask { nonce: 3 }.bytes())
            .await
            .unwrap();
        let mut bytes = [0; 100];
        let len = socket.recv(&mut bytes).await.unwrap();
        // Datagrams on loopback arrive in order, so the first reply belongs to the only valid
        // request.
        assert_eq!(
            Packet::read(&bytes[..len]),
            Some(Packet::Reply { nonce: 3, load })
        );
        assert_eq!((load.in_flight, len), (2, PACKET_LEN));
    }
}
