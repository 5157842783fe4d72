//! The options for starting a node.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::NodeName;
use callboard_registry::AutopilotSettings;
use tokio::runtime::Handle;

use crate::gossip::{GossipOptions, GossipSockets, Keyring};
use crate::rpc::RpcTls;
use crate::sockets::Listener;
use crate::tokens::agent_tokens::SharedTokens;

/// How a node without a Raft log becomes part of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootstrapMode {
    /// The node starts a cluster alone; others may join later.
    Alone,
    /// The node starts a cluster with this number of servers, itself included, as soon as they know
    /// each other.
    Expect(u32),
    /// The node joins an existing cluster.
    Join,
}

/// The sockets of a node, and what it states about itself.
pub struct Network {
    /// Receives internal requests: Raft messages and forwarded requests.
    pub rpc: Box<dyn Listener>,
    /// The sockets of gossip.
    pub gossip: GossipSockets,
    /// Certificates for internal requests; without them, requests are not encrypted.
    pub tls: Option<RpcTls>,
    /// The maximum number of connections of one address to the port for internal requests.
    pub connections_per_address: usize,
    /// The keys of gossip.
    pub keyring: Arc<Keyring>,
    /// The address that other nodes use.
    pub advertise: IpAddr,
    /// The node name.
    pub name: NodeName,
    /// The configured UUID; by default it is derived from the identity in the Raft log.
    pub node_id: Option<String>,
    /// The datacenter.
    pub datacenter: String,
    /// The wide-area gossip port, which is only shown.
    pub wan_port: u16,
    /// Whether the node becomes a voter.
    pub server: bool,
    /// Whether the node keeps no copy of the registry and forwards reads to servers. Not for
    /// servers.
    pub observer: bool,
    /// The settings of gossip.
    pub gossip_options: GossipOptions,
}

/// The options for starting a node.
pub struct ClusterOptions {
    /// The directory of log and checkpoints; `None` keeps everything in memory.
    pub data_dir: Option<PathBuf>,
    /// The settings of the Raft log, as far as the other fields do not decide them.
    pub consensus: callboard_consensus::Options,
    /// Where Raft and gossip run. With a runtime of their own, no request can delay them. The
    /// sockets in `network` must be registered with it.
    pub consensus_runtime: Handle,
    /// How the node becomes part of a cluster.
    pub bootstrap: BootstrapMode,
    /// The members to join. With [`BootstrapMode::Alone`], a node without a log first asks them, and
    /// starts no cluster if they have one.
    pub ask_first: Vec<String>,
    /// Sockets and identity.
    pub network: Network,
    /// How long a request waits for a leader before it fails.
    pub leader_wait: Duration,
    /// The factor for the heartbeat and election timeouts of Raft.
    pub raft_multiplier: u32,
    /// The autopilot settings of a new cluster; later the registry contains them.
    pub autopilot: AutopilotSettings,
    /// The tokens that a client agent sends with its own requests.
    pub tokens: SharedTokens,
}

#[cfg(any(test, feature = "testing"))]
impl ClusterOptions {
    /// For tests: a cluster of one node in memory, on free loopback ports.
    #[allow(clippy::unwrap_used, reason = "for tests")]
    pub async fn alone() -> ClusterOptions {
        let any = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        // Gossip uses one port for both protocols.
        let (tcp, udp) = loop {
            let tcp = tokio::net::TcpListener::bind(any).await.unwrap();
            match tokio::net::UdpSocket::bind(tcp.local_addr().unwrap()).await {
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
                udp => break (tcp, udp.unwrap()),
            }
        };

        let network = Network {
            rpc: Box::new(tokio::net::TcpListener::bind(any).await.unwrap()),
            gossip: GossipSockets::new(udp, tcp),
            tls: None,
            connections_per_address: 1024,
            keyring: Arc::default(),
            advertise: any.ip(),
            name: NodeName::parse("n1").unwrap(),
            node_id: None,
            datacenter: "dc1".to_owned(),
            wan_port: 8302,
            server: true,
            observer: false,
            gossip_options: GossipOptions {
                failed_retention: Duration::from_secs(72 * 3600),
                coordinates: true,
            },
        };

        let leader_wait = Duration::from_secs(7);
        let autopilot = AutopilotSettings::default();
        ClusterOptions {
            data_dir: None,
            consensus: callboard_consensus::Options::default(),
            consensus_runtime: Handle::current(),
            bootstrap: BootstrapMode::Alone,
            ask_first: Vec::new(),
            network,
            leader_wait,
            raft_multiplier: 1,
            autopilot,
            tokens: SharedTokens::default(),
        }
    }
}
