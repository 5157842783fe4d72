//! Asks whether a TCP port takes connections, without giving its server one.
//!
//! A connection that only opens and closes harms some servers: MariaDB and MySQL block the host after
//! a hundred, and a busy server's accept queue fills up. So on Linux the last packet of the handshake
//! is withheld, and a reset follows. Used by everything that tries a port.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpSocket, lookup_host};
use tokio::time::Instant;

use crate::system;

/// Linux withholds the packet for 200 ms.
const WITHHELD_FOR: Duration = Duration::from_millis(190);

/// Succeeds if a connection to `address` could be opened now. It has no time limit.
///
/// # Errors
/// As for opening a connection.
pub async fn knock(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    let is_withheld = system::delay_acknowledgements(&SockRef::from(&socket));

    let began = Instant::now();
    let stream = socket.connect(address).await?;

    // Later the server may have the connection, and some take a reset for an error.
    if is_withheld && began.elapsed() < WITHHELD_FOR {
        stream.set_zero_linger()?;
    }
    Ok(())
}

/// As [`knock`], at the addresses of `host:port` in turn.
pub(crate) async fn knock_by_name(authority: &str) -> io::Result<()> {
    let mut result = Err(io::Error::other(format!("{authority} has no address")));
    for address in lookup_host(authority).await? {
        result = knock(address).await;
        if result.is_ok() {
            break;
        }
    }
    result
}
