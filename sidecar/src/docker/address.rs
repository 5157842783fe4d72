//! Finds the ports of a container, and where callers and checks reach each.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use super::container::{Attachment, Binding, Container};

/// How callers reach the containers.
pub(super) enum Addressing {
    /// At this address of the host, by their published ports.
    Published(String),
    /// At their own addresses in this network.
    Network(String),
}

/// A port inside a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) is_udp: bool,
}

impl Port {
    fn parse(text: &str) -> Option<Port> {
        let (number, protocol @ ("tcp" | "udp")) = text.split_once('/')? else {
            return None;
        };
        Some(Port {
            number: number.parse().ok()?,
            is_udp: protocol == "udp",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

impl Addressing {
    /// The ports that callers could use.
    pub(super) fn ports(&self, container: &Container) -> BTreeSet<Port> {
        let exposed = container.config.exposed_ports.iter().flatten();
        let mut ports: BTreeSet<Port> = exposed.filter_map(|(text, _)| Port::parse(text)).collect();

        if matches!(self, Addressing::Published(_)) && !uses_host_network(container) {
            ports.retain(|port| bindings(container, *port).next().is_some());
        }
        ports
    }

    pub(super) fn for_callers(&self, container: &Container, port: Port) -> Result<Address, String> {
        match self {
            Addressing::Published(host) if !uses_host_network(container) => {
                published(container, port, host)
            }
            _ => self.for_checks(container, port),
        }
    }

    /// The container itself: at a published port, Docker's proxy accepts connections even if the
    /// application does not.
    pub(super) fn for_checks(&self, container: &Container, port: Port) -> Result<Address, String> {
        let host = match self {
            Addressing::Published(host) if uses_host_network(container) => host,
            Addressing::Published(_) => networks(container)
                .find_map(|(_, attachment)| ip(attachment))
                .ok_or("it has no address")?,
            Addressing::Network(wanted) => networks(container)
                .find(|(name, _)| *name == wanted)
                .and_then(|(_, attachment)| ip(attachment))
                .ok_or_else(|| outside_of(wanted, container))?,
        };
        Ok(Address {
            host: host.clone(),
            port: port.number,
        })
    }
}

/// Where a port is published for the callers of `host`.
fn published(container: &Container, port: Port, host: &str) -> Result<Address, String> {
    let host_ip: Option<IpAddr> = host.parse().ok();
    let is_ipv6 = host_ip.is_some_and(|ip| ip.is_ipv6());

    let mut found = BTreeSet::new();
    for binding in bindings(container, port) {
        let bound: Option<IpAddr> = binding.host_ip.parse().ok();
        let host = match bound {
            _ if bound == host_ip => host,
            Some(ip) if ip.is_loopback() || ip.is_ipv6() != is_ipv6 => continue,
            Some(ip) if !ip.is_unspecified() => &binding.host_ip,
            _ => host,
        };
        if let Ok(port) = binding.host_port.parse() {
            found.insert(Address {
                host: host.to_owned(),
                port,
            });
        }
    }

    // Another address of the host counts only if the port is not published at the named one.
    if found.iter().any(|address| address.host == host) {
        found.retain(|address| address.host == host);
    }

    let number = port.number;
    match (found.pop_first(), found.pop_first()) {
        (Some(only), None) => Ok(only),
        (Some(one), Some(other)) => Err(format!(
            "port {number} is ambiguous: it is published at {one} and at {other}"
        )),
        (None, _) => Err(format!("port {number} is not published at {host}")),
    }
}

fn bindings(container: &Container, port: Port) -> impl Iterator<Item = &Binding> {
    let ports = container.network_settings.ports.iter().flatten();
    ports
        .filter(move |(text, _)| Port::parse(text) == Some(port))
        .flat_map(|(_, bindings)| bindings.iter().flatten())
}

fn networks(container: &Container) -> impl Iterator<Item = (&String, &Attachment)> {
    container.network_settings.networks.iter().flatten()
}

fn uses_host_network(container: &Container) -> bool {
    networks(container).any(|(name, _)| name == "host")
}

fn ip(attachment: &Attachment) -> Option<&String> {
    [&attachment.ipv4, &attachment.ipv6]
        .into_iter()
        .find(|ip| !ip.is_empty())
}

/// Compose puts the name of the project before that of a network, which users overlook.
fn outside_of(wanted: &str, container: &Container) -> String {
    let names: Vec<&str> = networks(container).map(|(name, _)| name.as_str()).collect();
    format!(
        "it has no address in the network {wanted}; its networks are [{}]",
        names.join(", ")
    )
}
