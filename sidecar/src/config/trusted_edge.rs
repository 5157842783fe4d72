//! The callers that an inbound port believes when they say that they are an edge.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;

use super::edge::{DEFAULT_NAME, Network};
use super::route::is_host_name;

/// An edge that may state the address of its visitor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TrustedEdge {
    /// A caller in the mesh, by the service in its certificate.
    Service(String),
    /// The callers without a certificate in this network.
    Network(IpNet),
}

impl TrustedEdge {
    /// A process of this host could also call the application directly.
    pub(super) fn defaults() -> Vec<TrustedEdge> {
        vec![
            TrustedEdge::Service(DEFAULT_NAME.to_owned()),
            TrustedEdge::Network(IpAddr::V4(Ipv4Addr::LOCALHOST).into()),
            TrustedEdge::Network(IpAddr::V6(Ipv6Addr::LOCALHOST).into()),
        ]
    }

    /// `service` is the name in the caller's verified certificate, if it has one.
    pub(crate) fn covers(&self, service: Option<&str>, address: IpAddr) -> bool {
        match (self, service) {
            (TrustedEdge::Service(name), Some(service)) => name.eq_ignore_ascii_case(service),
            (TrustedEdge::Network(network), None) => network.contains(&address.to_canonical()),
            _ => false,
        }
    }
}

impl FromStr for TrustedEdge {
    type Err = String;

    fn from_str(text: &str) -> Result<TrustedEdge, String> {
        if is_host_name(text) && text.contains(char::is_alphabetic) {
            return Ok(TrustedEdge::Service(text.to_owned()));
        }
        text.parse()
            .map(|Network(network)| TrustedEdge::Network(network))
    }
}

impl fmt::Display for TrustedEdge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TrustedEdge::Service(name) => name.fmt(f),
            TrustedEdge::Network(network) => network.fmt(f),
        }
    }
}
