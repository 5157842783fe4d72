//! Finds an application in the mesh that also listens on the address of its host, where callers need
//! neither a certificate nor an intention.
//!
//! It tries a connection from this host, which a firewall may treat better than one from outside.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use callboard::internal::net::knock;

use crate::config::{Config, InboundConfig, ListenAddress};

/// A firewall that drops the connection delays each check by this much.
const TIMEOUT: Duration = Duration::from_millis(500);

/// One of the application's own ports.
pub(super) struct OwnPort {
    number: u16,
    /// Whether the last attempt has found it open.
    was_open: AtomicBool,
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
            was_open: AtomicBool::new(false),
        })
    }

    /// Returns the port's address on `host` if it accepts connections there.
    pub(super) async fn open_at(&self, host: IpAddr) -> Option<SocketAddr> {
        let address = SocketAddr::new(host, self.number);
        let knocked = tokio::time::timeout(TIMEOUT, knock(address)).await;
        let is_open = matches!(knocked, Ok(Ok(())));

        let was_open = self.was_open.swap(is_open, Relaxed);
        if is_open && !was_open {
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
