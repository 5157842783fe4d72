//! An instance of a service, as the registry stores it.

use serde::{Deserialize, Serialize};

use crate::index::Index;
use crate::name::{InstanceId, ServiceName};
use crate::text::{Map, Meta, Tags, Text};

/// The metadata key for the time at which the instance's process first registered, in seconds
/// since 1970. Set by the SDK; callers use it for a slow start.
pub const STARTED_META: &str = "callboard-started";

/// The metadata key of an instance whose port is one of UDP. The TCP port of that number may belong
/// to another service, so no balancer chooses the instance.
pub const UDP_META: &str = "callboard-udp";
/// The key in the metadata of an instance that applies its rate limits, but responds to no load
/// probes.
pub const LIMITS_META: &str = "callboard-limits";

/// How often an instance is selected, relative to the other instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Weights {
    /// The weight while all checks pass.
    #[serde(rename = "Passing")]
    pub passing: u16,
    /// The weight while a check is in warning.
    #[serde(rename = "Warning")]
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Weights {
        Weights {
            passing: 1,
            warning: 1,
        }
    }
}

/// The address of an instance in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceAddress {
    /// IP or host name.
    #[serde(rename = "Address")]
    pub address: Text,
    /// Port.
    #[serde(rename = "Port", default)]
    pub port: u16,
}

/// The fields of an instance that are stored by their position, so none can be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The id, unique on its node.
    pub id: InstanceId,
    /// The service.
    pub service: ServiceName,
    /// Empty for an ordinary service, else `connect-proxy`, `mesh-gateway`, …
    pub kind: Text,
    /// The tags, in the order of the registration.
    pub tags: Tags,
    /// IP or host name; empty means the node's address.
    pub address: Text,
    /// Addresses by network.
    pub tagged_addresses: Map<ServiceAddress>,
    /// Arbitrary key-value metadata.
    pub meta: Meta,
    /// Port, 0 when it has none.
    pub port: u16,
    /// A Unix socket instead of address and port.
    pub socket_path: Text,
    /// The weights for load balancing.
    pub weights: Weights,
    /// Whether other clients may change the tags.
    pub enable_tag_override: bool,
    /// The proxy settings as the client wrote them: a JSON object as text, or empty. Stored as
    /// text because the registry does not interpret them. A space at the end is a mark of
    /// the control node.
    pub proxy: Text,
    /// Whether it supports mutual TLS natively.
    pub connect_native: bool,
    /// When it was first registered.
    pub created: Index,
    /// When the row last changed.
    pub modified: Index,
}

impl Instance {
    /// The port with a name, if the instance has it; without a name, the default port.
    #[must_use]
    pub fn port_of(&self, name: Option<&str>) -> Option<u16> {
        match name {
            Some(name) => crate::ports::find(self.meta.get(crate::ports::PORTS_META)?, name),
            None => Some(self.port),
        }
    }

    /// The service for which it accepts mutual TLS: its own, natively, or the one that it proxies.
    #[must_use]
    pub fn mesh_service(&self) -> Option<ServiceName> {
        if &*self.kind != "connect-proxy" {
            return self.connect_native.then(|| self.service.clone());
        }
        let proxy: serde_json::Value = serde_json::from_str(&self.proxy).ok()?;
        let destination = ["DestinationServiceName", "destination_service_name"]
            .iter()
            .find_map(|key| proxy.get(key));
        ServiceName::parse(destination?.as_str()?).ok()
    }

    /// Returns whether the rows are equal apart from their indexes.
    #[must_use]
    pub fn same_as(&self, other: &Instance) -> bool {
        let stamped = Instance {
            created: self.created,
            modified: self.modified,
            ..other.clone()
        };
        *self == stamped
    }
}
