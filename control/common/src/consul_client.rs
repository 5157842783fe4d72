//! The client for Consul that the servers and the bridge share in a move.

use callboard::http::{Address, Dialer, Tls};
use callboard::{Client, ClientBuilder};
use callboard_proto::bridge::Connection;

/// A client for any host. Loopback addresses mean the host of the bridge, and are used only if
/// there is no other.
///
/// # Errors
/// When an address or a certificate is not valid.
pub fn client(connection: &Connection) -> Result<Client, callboard::Error> {
    let (local, others): (Vec<_>, Vec<_>) = connection
        .addresses
        .iter()
        .partition(|url| is_loopback(url));
    let mut builder = ClientBuilder::default().watch_thread(false);
    builder = builder.servers(if others.is_empty() { local } else { others });

    if connection
        .addresses
        .iter()
        .any(|url| url.starts_with("https://"))
    {
        let tls = Tls::from_pem(
            connection.ca.as_deref(),
            connection.identity.as_deref(),
            connection.server_name.as_deref(),
        )?;
        builder = builder.dialer(Dialer::Tls(tls));
    }
    if let Some(token) = &connection.token {
        builder = builder.token(token);
    }
    builder.build()
}

/// Whether an address leads to the host on which it is used.
#[must_use]
pub fn is_loopback(url: &str) -> bool {
    Address::parse(url).is_ok_and(|address| match address.socket() {
        Some(socket) => socket.ip().is_loopback(),
        None => address.authority().starts_with("localhost:"),
    })
}
