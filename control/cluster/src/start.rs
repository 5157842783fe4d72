//! Starting a node: opens the Raft log and the registry, then starts gossip and the background
//! tasks.
//!
//! Raft and gossip run in the consensus runtime. Everything else stays in the caller's runtime,
//! also the batching of writes: a batch then changes threads once in each direction, however many
//! commands it has.

use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use callboard_consensus::{Bootstrap, Options, Raft, Status};
use callboard_registry::{AutopilotSettings, Registry};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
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
use crate::read::cut_off;
use crate::rpc::{RpcClient, RpcServer};
use crate::tasks::Tasks;
use crate::timings::Timings;
use crate::upkeep::hanging_log;
use crate::upkeep::operator_log;
use crate::upkeep::outdated;
use crate::upkeep::size_monitor;
use crate::watch::Hub;
use crate::write::batch;
use crate::write::forwarded::ForwardedWrites;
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
                consensus_runtime,
                bootstrap,
                network,
                leader_wait,
                raft_multiplier,
                autopilot,
                tokens,
            } = options;
            let tasks = Tasks::default();
            let consensus_tasks = tasks.on(&consensus_runtime);
            let (hub, waker) = Hub::new();
            tasks.duty("waking readers", waker);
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
                let start = Raft::observe(options, machine);
                let raft = run_in(&consensus_runtime, Box::pin(start)).await?;
                if let Some(stored) = stored.filter(|_| raft.status().voters.is_empty()) {
                    raft.observed(Status {
                        voters: stored.peers(),
                        ..raft.status()
                    });
                }
                raft
            } else {
                recovery::recover(&options, recovering).await?;
                let start = Raft::start(options, machine, Some(Arc::new(client.clone())));
                run_in(&consensus_runtime, Box::pin(start)).await?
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
                &consensus_tasks,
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
            tasks.duty("writes", batch::run(forwarder.clone(), received));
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
                forwarded_writes: ForwardedWrites::default(),
                tasks,
                stop,
            });
            let read_barriers = ReadBarriers::start(&forwarder, &shared.tasks);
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
            let id = cluster_id::run(cluster.clone(), id_file, cluster.shared.stop.clone());
            cluster.tasks().duty("cluster id", id);
            if !cluster.is_client_agent() {
                cluster.start_log_upkeep(&consensus_tasks);
            }
            cluster.start_membership(folder, bootstrap, autopilot);
            if network.gossip_options.coordinates {
                let measure = coordinates::run(cluster.clone(), cluster.shared.stop.clone());
                cluster.tasks().duty("coordinates", measure);
            }
            let server = RpcServer {
                cluster: cluster.clone(),
                listener: network.rpc,
                tls: network.tls,
                consensus_runtime,
                per_address: network.connections_per_address,
            };
            Ok((cluster, server))
        })
    }

    /// Starts the tasks of a node that keeps the log.
    fn start_log_upkeep(&self, consensus_tasks: &Tasks) {
        let tasks = self.tasks();
        let stop = || self.shared.stop.clone();
        consensus_tasks.duty("hanging log", hanging_log::run(self.clone(), stop()));
        tasks.duty(
            "contact with the leader",
            cut_off::run(self.clone(), stop()),
        );
        tasks.duty("kept log index", outdated::run(self.clone(), stop()));
        tasks.duty("registry hash", self.shared.hashes.clone().run(stop()));
        tasks.duty(
            "registry comparison",
            comparison::leader::run(self.clone(), stop()),
        );
        tasks.duty("divergence", comparison::member::run(self.clone(), stop()));
        if self.is_server() {
            tasks.duty("registry size", size_monitor::run(self.clone(), stop()));
        }
    }

    /// Starts the tasks that find members, and keep the voters and the catalog in step with them.
    fn start_membership(
        &self,
        data_dir: Option<PathBuf>,
        mode: BootstrapMode,
        autopilot: AutopilotSettings,
    ) {
        let tasks = self.tasks();
        let stop = || self.shared.stop.clone();
        tasks.duty(
            "reconcile members",
            reconcile::run(self.clone(), autopilot, stop()),
        );

        let known = known_members::stored(data_dir.as_deref());
        tasks.duty(
            "rejoin",
            join::rejoin_known_peers(self.clone(), known, stop()),
        );
        if let Some(data_dir) = data_dir {
            tasks.duty(
                "known members",
                known_members::run(self.clone(), data_dir, stop()),
            );
        }

        let expect = if let BootstrapMode::Expect(expect) = mode {
            Some(expect)
        } else {
            None
        };
        tasks.duty(
            "leadership log",
            operator_log::run(self.clone(), expect, stop()),
        );
        if let Some(expect) = expect {
            tasks.job("bootstrap", bootstrap::run(self.clone(), expect, stop()));
        }
    }
}

/// Runs a future in a runtime, so that the tasks that it starts run there too.
async fn run_in<T: Send + 'static>(runtime: &Handle, future: BoxFuture<'static, T>) -> T {
    // The task is never aborted, so an error is a panic.
    let ended = runtime.spawn(future).await;
    ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}
