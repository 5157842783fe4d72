//! Starts a control node phase by phase, and stops it again.
//!
//! Sockets come first, so that a port in use is reported at once; then the registry; then the parts
//! that read it. Clients are served last.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::Acl;
use callboard_cluster::links::Links;
use callboard_cluster::sockets::Listener;
use callboard_cluster::tasks::{TaskFailure, Tasks};
use callboard_cluster::{Cluster, RpcServer};
use callboard_consensus::Role;
use callboard_node::definitions::consul_data::ConsulData;
use callboard_node::local_state::LocalState;
use callboard_proto::NodeName;
use callboard_registry::Topic;
use tokio::net::TcpListener;
use tokio::time::error::Elapsed;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use super::consensus_runtime::{ConsensusRuntime, NodeSockets};
use super::duties::ClientSockets;
use super::listen::Listeners;
use super::node::{Foundation, Node};
use super::options::{acl_settings, cluster_options};
use super::prepare::{Prepared, prepare, secure_data_folder};
use super::process::Process;
use super::reload::Reloader;
use super::{port_report, service_manager, wan};
use crate::config::Config;
use crate::error::Error;

/// What becomes of the membership of a node that stops.
#[derive(Debug, Clone, Copy)]
pub enum Departure {
    /// It stays a member, and counts as failed until it returns.
    Stay,
    /// It leaves with its services.
    Leave,
    /// It leaves when the other members notice that it is down.
    LeaveUnlessRestarted,
}

/// A running control node.
pub struct Server {
    /// The first HTTP address; `None` if HTTP is off or only on Unix sockets.
    pub http: Option<SocketAddr>,
    /// The first HTTPS address.
    pub https: Option<SocketAddr>,
    /// The first DNS address.
    pub dns: Option<SocketAddr>,
    /// Reloads the configuration.
    pub reloader: Arc<Reloader>,
    node_name: NodeName,
    pub(super) cluster: Cluster,
    local: LocalState,
    /// The tasks that end with `stop`, before the cluster is shut down.
    pub(super) tasks: Tasks,
    stop: CancellationToken,
    leave: CancellationToken,
    leave_later: CancellationToken,
    _consensus_runtime: ConsensusRuntime,
}

impl Server {
    /// Starts a control node. It serves clients when this returns.
    ///
    /// # Errors
    /// If the data directory or a socket cannot be used. Everything that was started is stopped
    /// again.
    pub async fn start(
        config: Config,
        listeners: Listeners,
        process: Process,
        stop: CancellationToken,
    ) -> Result<Server, Error> {
        let config = Arc::new(config);
        let mut prepared = prepare(&config, &listeners)?;
        let (for_nodes, for_clients) = split(listeners);

        let runtime = ConsensusRuntime::start().map_err(Error::Runtime)?;
        let opened = open_cluster(&config, &prepared, &runtime, for_nodes, &stop).await?;
        let cluster = opened.foundation.cluster.clone();

        // Raft and gossip run from here on, so a failure must stop them, which also unlocks the
        // data directory.
        let mut node = match take_part(opened, &mut prepared, process).await {
            Ok(node) => node,
            Err(error) => {
                stop.cancel();
                cluster.shutdown().await;
                return Err(error);
            }
        };

        // Clients come last, when every task that their requests need is running.
        node.keep_registry(&prepared.certificates);
        node.follow_changes();
        node.serve(for_clients, &prepared.certificates);
        if crate::config::is_in_image() {
            let serving = super::health_socket::serve(Arc::clone(&node.api));
            node.tasks.job(
                "health check of the image",
                stop.clone().run_until_cancelled_owned(serving),
            );
        }

        let at = prepared.addresses;
        port_report::log(&config, at.http, at.https, at.dns, at.grpc);
        Ok(Server {
            http: at.http,
            https: at.https,
            dns: at.dns,
            reloader: node.reloader,
            node_name: config.node_name.clone(),
            cluster,
            local: node.api.local.clone(),
            tasks: node.tasks,
            stop,
            leave: node.api.leave.clone(),
            leave_later: CancellationToken::new(),
            _consensus_runtime: runtime,
        })
    }

    /// The owner for tasks of the process. [`Self::run`] ends when one of them fails, and does not
    /// wait for them.
    pub(crate) fn tasks(&self) -> &Tasks {
        self.cluster.tasks()
    }

    /// Cancel this token to stop the node.
    #[must_use]
    pub fn stopper(&self, departure: Departure) -> CancellationToken {
        match departure {
            Departure::Stay => self.stop.clone(),
            Departure::Leave => self.leave.clone(),
            Departure::LeaveUnlessRestarted => self.leave_later.clone(),
        }
    }

    /// Whether this node has voters, so that a leader can be expected soon. A node that waits to be
    /// admitted may wait for long.
    #[must_use]
    pub fn expects_leader(&self) -> bool {
        !self.cluster.status().voters.is_empty()
    }

    /// Waits until the node is registered in the catalog, which needs a leader.
    ///
    /// # Errors
    /// If it takes longer than `within`; the node keeps serving and retrying.
    pub async fn registered(&self, within: Duration) -> Result<(), Elapsed> {
        let mut subscription = self.cluster.hub().subscribe(&[Topic::Nodes]);
        let written = async {
            while self.cluster.registry().node(&self.node_name).is_none() {
                subscription.changed().await;
            }
        };
        tokio::time::timeout(within, written).await
    }

    /// Runs until the node is stopped, or cannot go on. Every acknowledged write is on disk then.
    ///
    /// # Errors
    /// [`Error::LogFailed`] if the Raft log cannot be written, [`Error::Task`] if a background task
    /// has failed, and [`Error::Identity`] if this node must not go on with its identity.
    pub async fn run(self) -> Result<(), Error> {
        let result = tokio::select! {
            // Tasks end when the node is stopped, which is no failure.
            biased;
            () = self.stop.cancelled() => {
                service_manager::stopping();
                // The node stays a member, but writes need not wait for an election.
                self.cluster.hand_over().await;
                Ok(())
            }
            () = self.leave.cancelled() => {
                service_manager::stopping();
                // A late registration would bring the node back into the catalog.
                let _paused = self.local.pause().await;
                if let Err(reason) = self.cluster.leave(false).await {
                    warn!(%reason, "stopping without leaving; this server keeps its vote");
                    self.cluster.hand_over().await;
                }
                Ok(())
            }
            // The node leaves only if it is not started again before gossip finds it down.
            () = self.leave_later.cancelled() => {
                service_manager::stopping();
                self.cluster.leave_unless_restarted().await;
                Ok(())
            }
            error = self.failure() => {
                self.cluster.hand_over().await;
                Err(error)
            }
        };

        // The tasks end before the log is closed, because they may still write to it.
        self.local.stopped();
        self.stop.cancel();
        self.tasks.ended().await;
        self.cluster.shutdown().await;
        // A duplicate identity or outdated data stops the log on purpose. That reason is returned,
        // because it explains more than the failure of the log in `result`.
        match self.cluster.stop_reason() {
            Some(reason) => Err(Error::Identity { reason }),
            None => result,
        }
    }

    /// Waits until consensus or a task has failed.
    async fn failure(&self) -> Error {
        let mut status = self.cluster.subscribe();
        let mut failure = tokio::select! {
            _ = status.wait_for(|status| status.role == Role::Stopped) => None,
            failure = self.tasks.failure() => Some(failure),
            failure = self.cluster.tasks().failure() => Some(failure),
        };

        // Many tasks end with consensus, so its end is the cause.
        let now = self.cluster.status();
        if let Some(reason) = now.fatal {
            return Error::LogFailed { reason };
        }
        if let Some(reason) = self.cluster.stop_reason() {
            return Error::Identity { reason };
        }
        if now.role == Role::Stopped || status.has_changed().is_err() {
            failure = None;
        }

        let failure = failure.unwrap_or(TaskFailure::Ended { task: "consensus" });
        error!(reason = %failure, "a background task failed; stopping this node");
        Error::Task(failure)
    }
}

/// A node whose registry is open, and which does not respond to other nodes yet.
struct OpenNode {
    foundation: Foundation,
    rpc: RpcServer,
    /// The port for links to other datacenters, if this node has any.
    wan_port: Option<TcpListener>,
}

fn split(listeners: Listeners) -> (NodeSockets, ClientSockets) {
    let for_nodes = NodeSockets {
        rpc: listeners.rpc,
        gossip: listeners.gossip,
    };
    let for_clients = ClientSockets {
        http: listeners.http,
        https: listeners.https,
        grpc: listeners.grpc,
        grpc_tls: listeners.grpc_tls,
        dns: listeners.dns,
    };
    (for_nodes, for_clients)
}

/// Opens the registry, and starts Raft and gossip.
async fn open_cluster(
    config: &Arc<Config>,
    prepared: &Prepared,
    runtime: &ConsensusRuntime,
    sockets: NodeSockets,
    stop: &CancellationToken,
) -> Result<OpenNode, Error> {
    let acl = Acl::new(acl_settings(config))?;
    let wan_port = wan::open(config);
    let node_id = prepared.consul.as_ref().and_then(ConsulData::node_id);
    let tls = prepared.certificates.rpc.clone();
    let mut options = cluster_options(config, node_id, runtime, sockets, tls, acl.tokens())?;
    options.network.wan_port = wan_port
        .as_ref()
        .map_or(config.net.serf_wan_port, Listener::port);

    let (cluster, rpc) = Cluster::start(options).await?;
    // The first start has created files.
    secure_data_folder(config);

    let link_options = wan::link_options(config, &wan_port, prepared.certificates.links.clone());
    let foundation = Foundation {
        config: config.clone(),
        links: Links::new(cluster.clone(), link_options),
        acl: Arc::new(acl.in_cluster(cluster.clone())),
        cluster,
        tasks: Tasks::default(),
        stop: stop.clone(),
    };
    Ok(OpenNode {
        foundation,
        rpc,
        wan_port: wan_port.ok(),
    })
}

/// Builds the parts of the node, and makes it a member with its services.
async fn take_part(
    opened: OpenNode,
    prepared: &mut Prepared,
    process: Process,
) -> Result<Node, Error> {
    let node = Node::build(opened.foundation, prepared, process).await?;
    opened.rpc.serve(node.rpc_handlers());

    node.join(prepared.auto_encrypt.take()).await?;
    if let Some(port) = opened.wan_port {
        node.link(port);
    }
    node.register(prepared.consul.take()).await?;
    Ok(node)
}

/// An address that clients on this host can use, if the bound one is a wildcard.
#[must_use]
pub fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        SocketAddr::new(Ipv4Addr::LOCALHOST.into(), address.port())
    } else {
        address
    }
}
