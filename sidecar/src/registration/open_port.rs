//! Finds an application in the mesh that also listens on the address of its host, where callers need
//! neither a certificate nor an intention.
//!
//! It tries a connection from this host, which a firewall may treat better than one from outside.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::config::{Config, InboundConfig, ListenAddress};

/// How long an open port is left alone, because databases log a client that only connects. An
/// attempt at a closed port reaches no program.
const PAUSE: Duration = Duration::from_secs(30);
/// A firewall that drops the connection delays each check by this much.
const TIMEOUT: Duration = Duration::from_millis(500);

/// One of the application's own ports.
pub(super) struct OwnPort {
    number: u16,
    /// When it was last found open; none while it is closed.
    found_open: Mutex<Option<Instant>>,
}

impl OwnPort {
    /// Returns the ports that should be closed. `default` is where the default port leads.
    pub(super) fn all(config: &Config, default: &ListenAddress) -> Vec<OwnPort> {
        let further = config.further_inbounds();
        let further = further
            .iter()
            .filter_map(|inbound| OwnPort::behind(inbound, inbound.application.as_ref()?));
        let default = config
            .inbound
            .as_ref()
            .and_then(|inbound| OwnPort::behind(inbound, default));
        default.into_iter().chain(further).collect()
    }

    fn behind(inbound: &InboundConfig, application: &ListenAddress) -> Option<OwnPort> {
        let number = application.tcp()?.port();
        // The inbound port may have the same number on another address.
        let is_inbound = inbound.listen.given().is_some_and(|it| it.port() == number);
        let is_guarded = inbound.mesh && !inbound.allow_open_port && !is_inbound;
        is_guarded.then(|| OwnPort {
            number,
            found_open: Mutex::default(),
        })
    }

    /// Returns the port's address on `host` if it accepts connections there.
    pub(super) async fn open_at(&self, host: IpAddr) -> Option<SocketAddr> {
        let address = SocketAddr::new(host, self.number);
        let last = *self.found_open.lock();
        if last.is_some_and(|last| last.elapsed() < PAUSE) {
            return Some(address);
        }

        let connected = tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await;
        let is_open = matches!(connected, Ok(Ok(_)));
        *self.found_open.lock() = is_open.then(Instant::now);

        if is_open && last.is_none() {
            tracing::warn!(
                %address,
                hint = "let it listen on 127.0.0.1; behind a firewall, add --allow-open-port",
                "the application's own port accepts callers without a certificate"
            );
        }
        is_open.then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_named_port_of_the_mesh_should_be_closed() {
        for (inbound, guarded) in [
            ("mesh = true", &[5432, 8008][..]),
            ("mesh = true, allow_open_port = true", &[]),
            ("listen = 'auto'", &[]),
        ] {
            let config = Config::from_toml(&format!(
                "service = {{ name = 'db', port = 5432, ports = ['admin=8008'] }}
                inbound = {{ {inbound} }}"
            ));
            let ports = OwnPort::all(&config.unwrap(), &"5432".parse().unwrap());
            let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
            assert_eq!(numbers, guarded, "{inbound}");
        }
    }
}
