//! Settings of the DNS server.

use std::net::SocketAddr;
use std::time::Duration;

use callboard_proto::NodeName;
use callboard_proto::dns::{Lookup, Settings, Zone};

/// Settings of the DNS server.
#[derive(Debug, Clone)]
pub struct DnsOptions {
    /// The domains and the datacenter.
    pub zone: Zone,
    /// The node that prepared queries measure distances from if they refer to the agent.
    pub node: Option<NodeName>,
    /// The rules for responses.
    pub settings: Settings,
    /// Whether instances with status `warning` are left out.
    pub only_passing: bool,
    /// Whether rows of other datacenters get their tagged addresses `wan`.
    pub translates_addresses: bool,
    /// Whether names are compressed.
    pub compress: bool,
    /// The servers for other domains; empty refuses such queries.
    pub recursors: Vec<SocketAddr>,
    /// The timeout of one recursor.
    pub recursor_timeout: Duration,
    /// The order in which the recursors are asked.
    pub recursor_strategy: RecursorStrategy,
    /// The maximum number of open connections; others are closed at once and counted.
    pub connections_max: usize,
    /// How long a connection may be idle, or not read its response, before it is closed.
    pub connection_idle_max: Duration,
}

/// The order in which recursors are asked. The next one is asked when one fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecursorStrategy {
    /// In the configured order.
    Sequential,
    /// In random order for each query.
    Random,
}

impl DnsOptions {
    /// The default settings for a zone.
    #[must_use]
    pub fn new(zone: Zone) -> DnsOptions {
        DnsOptions {
            zone,
            node: None,
            settings: Settings::default(),
            only_passing: false,
            translates_addresses: false,
            compress: true,
            recursors: Vec::new(),
            recursor_timeout: Duration::from_secs(2),
            recursor_strategy: RecursorStrategy::Sequential,
            connections_max: 256,
            connection_idle_max: Duration::from_secs(10),
        }
    }

    /// Whether a host name can be resolved, in the zone or by a recursor.
    pub(super) fn can_resolve(&self, host: &str) -> bool {
        !self.recursors.is_empty() || self.zone.lookup(host).lookup != Lookup::OutsideDomain
    }
}
