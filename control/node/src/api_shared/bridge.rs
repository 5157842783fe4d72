//! What the servers and the bridge share in a move from Consul: the client for Consul, and the
//! report on the move.

use callboard::Client;
use callboard::config::ClientBuilder;
use callboard::http::{Address, Dialer, Tls};
use callboard_proto::bridge::Connection;
use callboard_registry::Registry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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

/// The response of `/v1/operator/bridge`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a field of the response"
)]
pub struct BridgeReport {
    /// Whether a move has begun, and its bridge has not yet removed its rows.
    pub moving: bool,
    /// `Consul` or `Callboard`; empty if neither leads.
    pub leader: String,
    /// Whether a bridge is active.
    pub active: bool,
    /// Whether the move came from a snapshot, and waits for `callboard bridge resume`.
    pub restored: bool,
    /// Whether the move is still in the keys of an earlier release.
    pub in_keys: bool,
}

impl BridgeReport {
    /// Describes the move of a registry.
    #[must_use]
    pub fn of(registry: &Registry) -> BridgeReport {
        let board = registry.bridge_board();
        // Imported keys are the user's data.
        if board.is_in_keys && registry.own_move_index().is_none() {
            return BridgeReport::default();
        }

        let leader = board.state.as_ref().and_then(|state| state.phase.leader());
        BridgeReport {
            moving: board.is_connected(),
            leader: leader.map(|side| side.to_string()).unwrap_or_default(),
            active: board.active.is_some(),
            restored: board.is_restored,
            in_keys: board.is_in_keys,
        }
    }
}
