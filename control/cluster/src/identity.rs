//! The names, addresses and ports of this control node, fixed at start.

use std::net::{IpAddr, SocketAddr};

use arc_swap::ArcSwap;
use callboard_common::consul::{CONSUL_SERVICE, VERSION};
use callboard_proto::check::{CheckOwner, SERF_HEALTH};
use callboard_proto::text::{Meta, Tags, Text};
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, Node, NodeName, ServiceName,
};
use callboard_registry::{CheckRow, NewCheckRow, NodeUpdate, Registration};

/// Output of the `serfHealth` check of a member that responds.
pub const ALIVE: &str = "Agent alive and reachable";
/// Output of the `serfHealth` check of a member that does not respond.
pub const NOT_LIVE: &str = "Agent not live or unreachable";

/// The identity of this node, as the API shows it.
#[derive(Debug)]
pub struct Identity {
    /// The name of the node.
    pub node_name: NodeName,
    /// The node's UUID.
    pub node_id: Text,
    /// The datacenter.
    pub datacenter: Text,
    /// The DNS domain, without dots around it.
    pub domain: String,
    /// The address that other nodes use.
    pub advertise: IpAddr,
    /// The address that other datacenters would use.
    pub advertise_wan: IpAddr,
    /// Whether clients get the rows of other datacenters with their tagged addresses `wan`.
    pub translates_addresses: bool,
    /// The address that the server port is bound to.
    pub bind: IpAddr,
    /// The addresses that client ports are bound to.
    pub client: Vec<IpAddr>,
    /// The bound HTTP port; -1 if HTTP is off.
    pub http_port: i32,
    /// The first address that the DNS server is bound to, unless DNS is off.
    pub dns: Option<SocketAddr>,
    /// The gRPC ports without and with TLS; -1 if they are off.
    pub grpc_ports: (i32, i32),
    /// The server port, as shown to clients.
    pub server_port: u16,
    /// The gossip port, as shown to clients.
    pub serf_port: u16,
    /// The wide-area gossip port, as shown to clients.
    pub serf_wan_port: u16,
    /// The node's catalog row; a reload can change its metadata.
    pub row: ArcSwap<Node>,
    /// The settings that `/v1/agent/self` shows in addition.
    pub settings: ArcSwap<serde_json::Value>,
    /// Whether the node runs in development mode, in memory.
    pub dev: bool,
    /// Whether the node serves the web console.
    pub console: bool,
    /// Whether the node is a server: a voter, or one that can become a voter.
    pub server: bool,
    /// Whether the node was started as a cluster of one.
    pub bootstrap: bool,
}

impl Identity {
    /// The node's catalog row.
    #[must_use]
    pub fn node(&self) -> Node {
        Node::clone(&self.row.load())
    }

    /// The registration that a server writes when it becomes leader.
    #[must_use]
    pub fn registration(&self) -> Registration {
        Registration {
            node: self.node(),
            node_update: NodeUpdate::Put,
            instance: Some(server_instance(self.server_port).into()),
            checks: vec![alive_check(&self.node_name)],
            checks_replace: false,
        }
    }
}

/// The node's UUID for clients: derived from its Raft id, which is 64 random bits.
#[must_use]
pub fn node_uuid(raft_id: u64) -> String {
    let word = |seed| twox_hash::XxHash3_64::oneshot_with_seed(seed, &raft_id.to_be_bytes());
    let bytes = uuid::Uuid::from_u64_pair(word(0), word(1)).into_bytes();
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

/// The catalog row of a cluster member.
#[must_use]
pub fn node_row(name: &NodeName, id: &str, address: IpAddr, address_wan: IpAddr) -> Node {
    let networks = [("lan", address), ("wan", address_wan)]
        .into_iter()
        .flat_map(|(network, ip)| {
            let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
            let address = Text::from(ip.to_string());
            [
                (network.to_owned(), address.clone()),
                (format!("{network}_{family}"), address),
            ]
        });
    let own = [("consul-network-segment", ""), ("consul-version", VERSION)];
    Node {
        id: id.into(),
        name: name.clone(),
        address: address.to_string().into(),
        tagged_addresses: networks.collect(),
        meta: own
            .into_iter()
            .map(|(key, value)| (Text::from(key), Text::from(value)))
            .collect(),
        created: Index::ZERO,
        modified: Index::ZERO,
    }
}

/// Adds the configured metadata to the row of a member, whose own keys win.
#[must_use]
pub fn with_meta(row: Node, configured: &Meta) -> Node {
    let meta = configured
        .iter()
        .chain(row.meta.iter())
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    Node { meta, ..row }
}

/// The instance under which a server is registered.
#[must_use]
pub fn server_instance(port: u16) -> Instance {
    Instance {
        id: InstanceId::parse(CONSUL_SERVICE).unwrap_or_default(),
        service: ServiceName::parse(CONSUL_SERVICE).unwrap_or_default(),
        port,
        meta: [
            ("raft_version", "3"),
            ("serf_protocol_current", "2"),
            ("version", VERSION),
        ]
        .into_iter()
        .map(|(key, value)| (key, Text::from(value)))
        .collect(),
        ..Instance::default()
    }
}

/// The passing `serfHealth` check of a member.
#[must_use]
pub fn alive_check(node: &NodeName) -> NewCheckRow {
    let check = Check {
        node: node.clone(),
        id: serf_health(),
        name: "Serf Health Status".into(),
        status: CheckStatus::Passing,
        notes: Text::default(),
        output: ALIVE.into(),
        instance: InstanceId::none(),
        service: ServiceName::none(),
        service_tags: Tags::default(),
        kind: Text::default(),
        definition: None,
        shown_definition: Text::default(),
        owner: CheckOwner::Catalog,
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    CheckRow::from(check).into_new(true)
}

/// The id of the check that shows whether a member responds.
#[must_use]
pub fn serf_health() -> CheckId {
    CheckId::parse(SERF_HEALTH).unwrap_or_default()
}
