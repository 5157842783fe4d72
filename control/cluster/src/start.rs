//! Starting a node: opens the Raft log and the registry, then starts gossip and the background
//! tasks.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use callboard_consensus::{Bootstrap, Options, Raft, Status};
use callboard_registry::Registry;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::agent::observer::{Feed, Stored};
use crate::comparison;
use crate::gossip::{Gossip, MemberInfo, MemberRole};
use crate::handle::{Cluster, Shared};
use crate::identity::node_uuid;
use crate::membership::bootstrap_promise::BootstrapPromise;
use crate::membership::health_history::HealthHistory;
use crate::membership::recovery;
use crate::membership::{bootstrap, cluster_id, coordinates, join, known_members, reconcile};
use crate::options::{BootstrapMode, ClusterOptions};
use crate::read::barrier::ReadBarriers;
use crate::rpc::{RpcClient, RpcServer};
use crate::timings::Timings;
use crate::upkeep::hanging_log;
use crate::upkeep::operator_log;
use crate::upkeep::outdated;
use crate::upkeep::size_monitor;
use crate::watch::Hub;
use crate::write::batch;
use crate::write::leader_forwarding::Forwarder;
use crate::write::lock_delay::LockDelays;
use crate::write::machine::RegistryMachine;
use crate::write::outcomes::WriteOutcomes;
use crate::write::quota::Quota;
use crate::write::spool::FileSpool;

impl Cluster {
    /// Opens the registry and starts to take part in the cluster. The caller builds the handlers
    /// from the cluster, and passes them to [`RpcServer::serve`].
    ///
    /// # Errors
    /// When the data directory is in use, unreadable or unwritable; its content is unchanged.
    #[expect(
        clippy::too_many_lines,
        reason = "it builds the parts of a cluster in order, and each needs several earlier ones"
    )]
    pub fn start(
        options: ClusterOptions,
    ) -> BoxFuture<'static, Result<(Cluster, RpcServer), callboard_consensus::Error>> {
        Box::pin(async move {
            let ClusterOptions {
                data_dir,
                consensus,
                bootstrap,
                network,
                leader_wait,
                raft_multiplier,
                autopilot,
                tokens,
            } = options;
            let (hub, waker) = Hub::new();
            tokio::spawn(waker);
            let registry = Arc::new(ArcSwap::from_pointee(Registry::default()));
            let lock_delays = LockDelays::default();
            let outcomes = WriteOutcomes::default();
            let machine = RegistryMachine::new(
                registry.clone(),
                hub.clone(),
                lock_delays.clone(),
                outcomes.clone(),
            );
            let hashes = machine.hashes.clone();
            let machine = machine.with_spool(FileSpool::new(data_dir.clone()));
            let rpc = SocketAddr::new(network.advertise, network.rpc.port());
            let folder = data_dir.clone();
            // A client agent without a copy of the registry has nothing that binds it to a cluster.
            let id_file = data_dir
                .as_deref()
                .filter(|_| !network.observer)
                .map(cluster_id::path);
            let stored = data_dir.as_deref().and_then(Stored::read);
            let feed = network
                .observer
                .then(|| Arc::new(Feed::new(data_dir.clone(), stored.as_ref())));
            let options = Options {
                // If a log exists, its node id takes precedence.
                node_id: stored
                    .as_ref()
                    .map(|stored| stored.id)
                    .filter(|_| !Raft::has_log(data_dir.as_deref())),
                data_dir,
                address: rpc.to_string(),
                bootstrap: if bootstrap == BootstrapMode::Alone {
                    Bootstrap::Alone
                } else {
                    Bootstrap::Wait
                },
                ..consensus.with_timeouts_times(raft_multiplier)
            };
            let client = RpcClient::new(network.gossip.dialer.clone(), network.tls.clone());
            let client = if network.server {
                client
            } else {
                client.of_agent(&network.name)
            };
            let recovering = RegistryMachine::new(
                Arc::default(),
                hub.clone(),
                LockDelays::default(),
                WriteOutcomes::default(),
            );
            let raft = if feed.is_some() {
                let raft = Box::pin(Raft::observe(options, machine)).await?;
                if let Some(stored) = stored.filter(|_| raft.status().voters.is_empty()) {
                    raft.observed(Status {
                        voters: stored.peers(),
                        ..raft.status()
                    });
                }
                raft
            } else {
                recovery::recover(&options, recovering).await?;
                Raft::start(options, machine, Some(Arc::new(client.clone()))).await?
            };
            let since_1970 = SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default();
            let local = MemberInfo {
                name: network.name.to_string(),
                node_id: network.node_id.unwrap_or_else(|| node_uuid(raft.node_id())),
                datacenter: network.datacenter,
                gossip: SocketAddr::new(network.advertise, network.gossip.tcp.port()),
                rpc,
                wan_port: network.wan_port,
                raft_id: raft.node_id(),
                role: match (network.server, bootstrap) {
                    (false, _) => MemberRole::Client,
                    (true, BootstrapMode::Expect(expect)) => MemberRole::Server {
                        bootstrap: false,
                        expect,
                    },
                    (true, mode) => MemberRole::Server {
                        bootstrap: mode == BootstrapMode::Alone,
                        expect: 0,
                    },
                },
                incarnation: u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX),
            };
            let stop = CancellationToken::new();
            let keyring = Arc::new(network.keyring);
            let (gossip, events) = Gossip::start(
                local.clone(),
                network.gossip,
                keyring,
                network.gossip_options,
                stop.clone(),
            );
            if let Some(id) = id_file
                .as_deref()
                .map(cluster_id::stored)
                .filter(|id| !id.is_empty())
            {
                gossip.set_cluster(&id).await;
            }
            client.state_identity(raft.subscribe(), gossip.clone());
            gossip.state_rpc_tls(network.tls.is_some());
            if feed.is_some() {
                gossip.state_observer();
            }
            let forwarder = Forwarder::new(raft.clone(), client, outcomes, leader_wait, feed);
            let (proposals, received) = mpsc::channel(batch::QUEUE_MAX);
            tokio::spawn(batch::run(forwarder.clone(), received));
            let status = raft.subscribe_changes();
            lock_delays.record_while_leading(status.clone());
            let shared = Arc::new(Shared {
                local,
                tokens,
                hashes,
                bootstrap_promise: BootstrapPromise::default(),
                leaving: AtomicBool::new(false),
                stop_reason: OnceLock::new(),
                cut_off: tokio::sync::watch::Sender::new(false),
                health_history: HealthHistory::default(),
                events: Mutex::new(Some(events)),
                quota: Quota::default(),
                commit_timings: Timings::default(),
                stop: stop.clone(),
            });
            let read_barriers = ReadBarriers::start(&forwarder);
            let cluster = Cluster {
                forwarder,
                read_barriers,
                registry,
                hub,
                proposals,
                status,
                lock_delays,
                gossip,
                shared,
            };
            tokio::spawn(cluster_id::run(cluster.clone(), id_file, stop.clone()));
            if !cluster.is_client_agent() {
                tokio::spawn(crate::read::cut_off::run(cluster.clone(), stop.clone()));
                tokio::spawn(outdated::run(cluster.clone(), stop.clone()));
                tokio::spawn(cluster.shared.hashes.clone().run(stop.clone()));
                tokio::spawn(comparison::leader::run(cluster.clone(), stop.clone()));
                tokio::spawn(comparison::member::run(cluster.clone(), stop.clone()));
                tokio::spawn(hanging_log::run(cluster.clone(), stop.clone()));
            }
            if cluster.is_server() {
                tokio::spawn(size_monitor::run(cluster.clone(), stop.clone()));
            }
            tokio::spawn(reconcile::run(cluster.clone(), autopilot, stop.clone()));
            if network.gossip_options.coordinates {
                tokio::spawn(coordinates::run(cluster.clone(), stop.clone()));
            }
            let known = known_members::stored(folder.as_deref());
            tokio::spawn(join::rejoin_known_peers(
                cluster.clone(),
                known,
                stop.clone(),
            ));
            if let Some(folder) = folder {
                tokio::spawn(known_members::run(cluster.clone(), folder, stop.clone()));
            }
            let expect = if let BootstrapMode::Expect(expect) = bootstrap {
                Some(expect)
            } else {
                None
            };
            tokio::spawn(operator_log::run(cluster.clone(), expect, stop.clone()));
            if let Some(expect) = expect {
                tokio::spawn(bootstrap::run(cluster.clone(), expect, stop));
            }
            let server = RpcServer {
                cluster: cluster.clone(),
                listener: network.rpc,
                tls: network.tls,
                per_address: network.connections_per_address,
            };
            Ok((cluster, server))
        })
    }
}
