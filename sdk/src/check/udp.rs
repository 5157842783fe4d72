//! Probe: a UDP datagram. Passing if there is any reply, and also if there is none until the
//! timeout, because most UDP services ignore unknown datagrams. Only a refusal (closed port,
//! unknown host) is critical.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use callboard_proto::CheckStatus;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::dial::resolve;
use super::error::ProbeError;
use super::response::ProbeResponse;

/// The datagram. Some servers take an empty one for the end of their input.
const MESSAGE: &[u8] = b"\n";

pub(crate) async fn run(address: &str, deadline: Instant) -> Result<ProbeResponse, ProbeError> {
    let with_target = |error: ProbeError| error.during(format_args!("UDP connect {address}"));

    let mut failures = Vec::new();
    for to in resolve(address, deadline).await.map_err(with_target)? {
        match exchange(to, deadline).await {
            Ok(replied) => {
                let response = ProbeResponse::new(
                    CheckStatus::Passing,
                    format!("UDP connect {address}: Success"),
                );
                return Ok(if replied { response } else { response.silent() });
            }
            Err(error) => {
                failures.push(ProbeError::of_connect(&error).during(format_args!("asking {to}")));
            }
        }
    }
    Err(with_target(ProbeError::of_all(&failures)))
}

/// Returns whether a reply arrived in time.
async fn exchange(to: SocketAddr, deadline: Instant) -> std::io::Result<bool> {
    let any: SocketAddr = match to {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(to).await?;
    socket.send(MESSAGE).await?;

    // The content does not matter, but Windows reports a truncated datagram as an error.
    let mut reply = Vec::with_capacity(usize::from(u16::MAX));
    match timeout_at(deadline, socket.recv_buf(&mut reply)).await {
        Ok(received) => received.map(|_| true),
        Err(_elapsed) => Ok(false),
    }
}
