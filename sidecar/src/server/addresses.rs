//! The addresses of a sidecar, and the environment variables that tell them to its application.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::Serialize;

use crate::config::{Config, ListenAddress, OutboundConfig, Protocol};

/// The addresses of a sidecar, with every port filled in.
#[derive(Debug, Clone, Serialize)]
pub struct Addresses {
    /// The admin port.
    pub admin: SocketAddr,
    /// The shared outbound port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbound: Option<ListenAddress>,
    /// The port in front of the local application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inbound: Option<ListenAddress>,
    /// The port that was chosen for the local application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application_port: Option<u16>,
    /// The ports in the settings of the edge: `https`, `http`, and `tcp:SERVICE`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub edge: BTreeMap<String, ListenAddress>,
    /// The addresses of the upstreams, by name.
    pub upstreams: BTreeMap<String, ListenAddress>,
}

impl Addresses {
    /// Returns a variable for each port that the sidecar has chosen.
    pub(super) fn environment(&self, config: &Config) -> BTreeMap<String, String> {
        let of_upstream = |label: &str| self.upstreams.get(label);
        variables(
            config,
            self.application_port,
            of_upstream,
            self.outbound.as_ref(),
        )
    }
}

/// Returns the names of those variables before any port is bound.
pub(super) fn variable_names(config: &Config) -> Vec<String> {
    let any = ListenAddress::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let port = config.chooses_port().then_some(0);
    let variables = variables(config, port, |_| Some(&any), Some(&any));
    variables.into_keys().collect()
}

/// A port of the settings has no variable, because it would replace what the user has set for the
/// application.
fn variables<'a>(
    config: &Config,
    application_port: Option<u16>,
    of_upstream: impl Fn(&str) -> Option<&'a ListenAddress>,
    shared_port: Option<&ListenAddress>,
) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    if let Some(port) = application_port {
        variables.insert("PORT".to_owned(), port.to_string());
    }

    for upstream in &config.upstreams {
        if let Some(prefix) = upstream.variable_prefix()
            && let Some(address) = of_upstream(&upstream.label()).and_then(ListenAddress::tcp)
        {
            add_address(&mut variables, &prefix, address, upstream.protocol);
        }
    }

    if let Some(outbound) = &config.outbound
        && outbound.listen.is_any_port()
        && let Some(address) = shared_port.and_then(ListenAddress::tcp)
    {
        let prefix = OutboundConfig::VARIABLE_PREFIX;
        add_address(&mut variables, prefix, address, Protocol::Http);
    }
    variables
}

/// Adds the forms in which client libraries take an address.
fn add_address(
    variables: &mut BTreeMap<String, String>,
    prefix: &str,
    mut address: SocketAddr,
    protocol: Protocol,
) {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }

    variables.insert(format!("{prefix}_ADDR"), address.to_string());
    variables.insert(format!("{prefix}_HOST"), address.ip().to_string());
    variables.insert(format!("{prefix}_PORT"), address.port().to_string());
    // Libraries of other protocols read such a variable by themselves, and expect their own scheme.
    if protocol != Protocol::Tcp {
        variables.insert(format!("{prefix}_URL"), format!("http://{address}"));
    }
}
