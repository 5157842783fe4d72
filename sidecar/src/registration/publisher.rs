//! Decides where an inbound port without a given address listens, by the address in the catalog.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

use callboard_proto::check::LISTENS_ELSEWHERE;

use super::inbound_ports::InboundPorts;
use crate::config::Protocol;
use crate::listeners::auto_port::AutoPort;

/// Why the port stays closed to callers.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unpublished {
    #[error(
        "{LISTENS_ELSEWHERE}: the catalog has not shown the registered address, where the inbound \
         port has to listen; give the token node:read, or add --address"
    )]
    UnknownAddress,
    #[error(
        "{LISTENS_ELSEWHERE}: they connect to {0}, but other hosts would look local to this raw \
         TCP application; add --mesh, or --inbound auto if it has a login of its own"
    )]
    RawTcp(String),
    #[error("{LISTENS_ELSEWHERE}: the inbound port cannot listen on {0}: {1}")]
    Listen(IpAddr, io::Error),
}

/// Opens the inbound ports for callers.
pub(super) struct Publisher {
    ports: Vec<Arc<AutoPort>>,
    stays_on_loopback: bool,
}

impl Publisher {
    /// Returns none if the address of the ports is given.
    pub(super) fn of(inbound: &InboundPorts) -> Option<Publisher> {
        let ports: Option<_> = inbound.all().map(|port| port.auto.clone()).collect();
        let mut configs = inbound.all().map(|port| &port.config);
        Some(Publisher {
            ports: ports?,
            stays_on_loopback: configs
                .any(|config| config.protocol == Protocol::Tcp && !config.publishes_raw_tcp()),
        })
    }

    /// Has the ports listen where callers connect, at `host`. Without one, they stay as they are.
    pub(super) async fn publish(&self, host: Option<&str>) -> Result<(), Unpublished> {
        let host = match host {
            Some(host) => host,
            None if self.ports.iter().all(|port| port.is_published()) => return Ok(()),
            None => return Err(Unpublished::UnknownAddress),
        };

        let ip = listen_address(host);
        if self.stays_on_loopback && !ip.is_loopback() {
            return Err(Unpublished::RawTcp(host.to_owned()));
        }
        for port in &self.ports {
            let opened = port.open_at(ip).await;
            opened.map_err(|error| Unpublished::Listen(ip, error))?;
        }
        Ok(())
    }
}

/// Returns whether this host has the address. Only then can a socket be bound to it.
pub(super) fn is_own(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// A name, or an address that is mapped to this host as to a container, may lead to any interface.
fn listen_address(host: &str) -> IpAddr {
    match host.parse() {
        // A caller that connects to a wildcard address reaches its own host.
        Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.into(),
        Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.into(),
        Ok(ip) if is_own(ip) => ip,
        Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) if host.eq_ignore_ascii_case("localhost") => Ipv4Addr::LOCALHOST.into(),
        Ok(IpAddr::V4(_)) | Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_is_not_of_this_host_opens_all() {
        for (host, listens) in [
            ("127.0.0.1", "127.0.0.1"),
            ("localhost", "127.0.0.1"),
            ("0.0.0.0", "127.0.0.1"),
            ("203.0.113.7", "0.0.0.0"),
            ("2001:db8::7", "::"),
            ("web.example.com", "0.0.0.0"),
        ] {
            assert_eq!(listen_address(host).to_string(), listens, "{host}");
        }
    }
}
