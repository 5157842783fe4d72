//! Starting a node: opens the Raft log and the registry, then starts gossip and the background
//! tasks.
//!
//! Raft, gossip and read barriers run in the consensus runtime. Everything else stays in the
//! caller's runtime, also the batching of writes: a batch then changes threads once in each
//! direction, however many commands it has.

use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use callboard_consensus::{Bootstrap, Options, Raft, Status};
use callboard_registry::{AutopilotSettings, Registry};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::acl::SharedTokens;
use crate::clock::Clock;
use crate::comparison;
use crate::feed::state::Feed;
use crate::feed::stored::Stored;
use crate::gossip::{Gossip, MemberInfo, MemberRole, TimedBroadcast};
use crate::handle::bootstrap_promise::BootstrapPromise;
use crate::handle::health_history::HealthHistory;
use crate::handle::read_barrier::ReadBarriers;
use crate::handle::{Cluster, Shared};
use crate::identity::node_uuid;
use crate::membership::cluster_id::IdFile;
use crate::membership::peer_releases::PeerReleases;
use crate::membership::recovery;
use crate::membership::{
    bootstrap, cluster_id, coordinates, hearing, join, known_members, reconcile, stored,
};
use crate::options::{BootstrapMode, ClusterOptions};
use crate::pauses::PauseDetector;
use crate::rpc::RpcClient;
use crate::serve::RpcServer;
use crate::tasks::Tasks;
use crate::timings::Timings;
use crate::upkeep::cut_off;
use crate::upkeep::detour_search;
use crate::upkeep::hanging_log;
use crate::upkeep::lock_delays;
use crate::upkeep::operator_log;
use crate::upkeep::outdated;
use crate::upkeep::size_monitor;
use crate::upkeep::stalled_restore;
use crate::watch::Hub;
use crate::write::batch;
use crate::write::forwarded::ForwardedWrites;
use crate::write::leader_forwarding::Forwarder;
use crate::write::machine::RegistryMachine;
use crate::write::outcomes::WriteOutcomes;
use crate::write::quota::Quota;
use crate::write::spool::FileSpool;
use crate::write::state_hash::StateHashes;

impl Cluster {
    /// Opens the registry and starts to take part in the cluster. The caller builds the handlers
    /// from the cluster, and passes them to [`RpcServer::serve`].
    ///
    /// # Errors
    /// When the data directory is in use, unreadable or unwritable; its content is unchanged.
    pub fn start(
        options: ClusterOptions,
    ) -> BoxFuture<'static, Result<(Cluster, RpcServer), callboard_consensus::Error>> {
        Box::pin(async move {
            // The log comes first, because gossip announces the identity that it stores.
            let tasks = Tasks::default();
            let log = OpenLog::open(&options, &tasks).await?;
            let local = local_member(&options, log.raft.node_id());
            let network = options.network;
            if let Some(data_dir) = &options.data_dir {
                stored::store(data_dir, network.advertise).await;
            }

            let consensus_tasks = tasks.on(&options.consensus_runtime);
            let stop = CancellationToken::new();
            let (gossip, events) = Gossip::start(
                local.clone(),
                network.gossip,
                network.keyring,
                network.gossip_options,
                &consensus_tasks,
                stop.clone(),
            );

            // What this node announces about itself in gossip is set here, before any task joins
            // other members. An observer, which is a client agent without a copy of the registry,
            // stores no cluster id: it has no data that binds it to a cluster.
            let id_file = IdFile::of(options.data_dir.as_deref(), options.consensus.folder)
                .filter(|_| !network.observer);
            if let Some(id) = id_file.as_ref().and_then(IdFile::read) {
                gossip.set_cluster(&id).await;
            }
            log.client
                .state_identity(log.raft.subscribe(), gossip.clone());
            gossip.state_rpc_tls(network.tls.is_some());
            if network.observer {
                gossip.state_observer();
            }

            let shared = shared_state(
                local,
                options.tokens,
                log.hashes.clone(),
                events,
                tasks,
                stop,
            );
            let cluster = log.into_cluster(gossip, shared, &consensus_tasks, options.leader_wait);

            let id = cluster_id::run(cluster.clone(), id_file, cluster.shared.stop.clone());
            cluster.tasks().duty("cluster id", id);
            // A client agent has no log to look after.
            if !cluster.is_client_agent() {
                cluster.start_log_upkeep(&consensus_tasks);
            }
            cluster.start_membership(options.data_dir, options.bootstrap, options.autopilot);
            if network.gossip_options.coordinates {
                let measure = coordinates::run(cluster.clone(), cluster.shared.stop.clone());
                cluster.tasks().duty("coordinates", measure);
            }

            if options.bootstrap == BootstrapMode::Alone && !options.ask_first.is_empty() {
                bootstrap::alone_unless_found(&cluster, &options.ask_first).await;
            }

            let server = RpcServer {
                cluster: cluster.clone(),
                listener: network.rpc,
                tls: network.tls,
                consensus_runtime: options.consensus_runtime,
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

        // In the runtime of the clients' requests, because it is their heartbeats that a pause
        // holds up.
        let shared = self.shared.clone();
        tasks.duty("pauses", async move {
            let run = shared.pauses.run(&shared.clock);
            shared.stop.run_until_cancelled(run).await;
        });

        if self.is_server() {
            tasks.duty("hearing", hearing::run(self.clone(), stop()));
            tasks.duty("lock delays", lock_delays::run(self.clone(), stop()));
            tasks.duty("registry size", size_monitor::run(self.clone(), stop()));
            tasks.duty(
                "stalled restores",
                stalled_restore::run(self.clone(), stop()),
            );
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
        let releases = PeerReleases::open(self.clone(), data_dir.as_deref());
        tasks.duty(
            "reconcile members",
            reconcile::run(self.clone(), autopilot, releases, stop()),
        );

        tasks.duty("detour", detour_search::run(self.clone(), stop()));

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
        // A `duty` must run until the node stops. This is a `job`, because it ends when the cluster
        // has started.
        if let Some(expect) = expect {
            tasks.job("bootstrap", bootstrap::run(self.clone(), expect, stop()));
        }
    }
}

/// The running Raft log, and the parts that its state machine shares with the cluster.
struct OpenLog {
    raft: Raft,
    client: RpcClient,
    /// Set on a client agent without a copy of the registry.
    feed: Option<Arc<Feed>>,
    registry: Arc<ArcSwap<Registry>>,
    hub: Hub,
    outcomes: WriteOutcomes,
    hashes: Arc<StateHashes>,
}

impl OpenLog {
    /// Rebuilds the registry from the data directory, and starts Raft. An observer, which is a
    /// client agent, has no log: it gets a `Feed`, which fetches its rows from the servers. A read
    /// replica is neither `server` nor `observer`: it has the log, but no vote.
    async fn open(
        options: &ClusterOptions,
        tasks: &Tasks,
    ) -> Result<OpenLog, callboard_consensus::Error> {
        let ClusterOptions {
            data_dir, network, ..
        } = options;

        let (hub, waker) = Hub::new();
        tasks.duty("waking readers", waker);
        let registry = Arc::new(ArcSwap::from_pointee(Registry::default()));
        let outcomes = WriteOutcomes::default();
        let machine = RegistryMachine::new(registry.clone(), hub.clone(), outcomes.clone());
        let hashes = machine.hashes.clone();
        let machine = machine.with_spool(FileSpool::new(data_dir.clone()));

        let client = RpcClient::new(
            network.gossip.dialer.clone(),
            network.tls.clone(),
            network.keyring.clone(),
        );
        let client = if network.server {
            client
        } else {
            client.of_agent(&network.name)
        };

        // A node that has run as a client agent has its identity and its servers in a file.
        let stored = data_dir.as_deref().and_then(Stored::read);
        let feed = network
            .observer
            .then(|| Arc::new(Feed::new(data_dir.clone(), stored.as_ref())));
        let raft_options = raft_options(options, stored.as_ref());
        let runtime = &options.consensus_runtime;
        let raft = if network.observer {
            start_observer(runtime, raft_options, machine, stored).await?
        } else {
            // If an operator has left a `peers.json` after a lost quorum, the recovery applies the
            // log to a machine of its own, which no reader sees.
            let scratch =
                RegistryMachine::new(Arc::default(), hub.clone(), WriteOutcomes::default());
            recovery::recover(&raft_options, scratch).await?;
            let start = Raft::start(raft_options, machine, Some(Arc::new(client.clone())));
            run_in(runtime, Box::pin(start)).await?
        };

        Ok(OpenLog {
            raft,
            client,
            feed,
            registry,
            hub,
            outcomes,
            hashes,
        })
    }

    /// Builds the handle, and starts the tasks that carry its writes and reads.
    fn into_cluster(
        self,
        gossip: Gossip,
        shared: Arc<Shared>,
        consensus_tasks: &Tasks,
        leader_wait: Duration,
    ) -> Cluster {
        let status = self.raft.subscribe_changes();
        let forwarder = Forwarder::new(
            self.raft,
            self.client,
            self.outcomes,
            leader_wait,
            self.feed,
            gossip.displacement().clone(),
        );
        let (proposals, received) = mpsc::channel(batch::QUEUE_MAX);
        shared
            .tasks
            .duty("writes", batch::run(forwarder.clone(), received));
        let read_barriers = ReadBarriers::start(&forwarder, consensus_tasks);

        Cluster {
            forwarder,
            read_barriers,
            registry: self.registry,
            hub: self.hub,
            proposals,
            status,
            gossip,
            shared,
        }
    }
}

fn rpc_address(options: &ClusterOptions) -> SocketAddr {
    SocketAddr::new(options.network.advertise, options.network.rpc.port())
}

fn raft_options(options: &ClusterOptions, stored: Option<&Stored>) -> Options {
    let consensus = options.consensus.clone();
    Options {
        // If a log exists, its node id takes precedence.
        node_id: stored
            .map(|stored| stored.id)
            .filter(|_| !Raft::has_log(options.data_dir.as_deref())),
        data_dir: options.data_dir.clone(),
        address: rpc_address(options).to_string(),
        // A server that may know of others finds them by gossip first; see `bootstrap`.
        bootstrap: match options.bootstrap {
            BootstrapMode::Alone if options.ask_first.is_empty() => Bootstrap::Alone,
            _ => Bootstrap::Wait,
        },
        ..consensus.with_timeouts_times(options.raft_multiplier)
    }
}

/// Starts a node that keeps no log, with the servers that it knew when it last ran.
async fn start_observer(
    runtime: &Handle,
    options: Options,
    machine: RegistryMachine,
    stored: Option<Stored>,
) -> Result<Raft, callboard_consensus::Error> {
    let raft = run_in(runtime, Box::pin(Raft::observe(options, machine))).await?;
    if let Some(stored) = stored.filter(|_| raft.status().voters.is_empty()) {
        raft.observed(Status {
            voters: stored.peers(),
            ..raft.status()
        });
    }
    Ok(raft)
}

/// How this node describes itself to the other members.
fn local_member(options: &ClusterOptions, raft_id: u64) -> MemberInfo {
    let network = &options.network;
    let role = match (network.server, options.bootstrap) {
        (false, _) => MemberRole::Client,
        (true, BootstrapMode::Expect(expect)) => MemberRole::Server {
            bootstrap: false,
            expect,
        },
        (true, mode) => MemberRole::Server {
            bootstrap: mode == BootstrapMode::Alone,
            expect: 0,
        },
    };

    // The time of the start ranks this process above earlier ones of the same node.
    let since_1970 = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    MemberInfo {
        name: network.name.to_string(),
        node_id: network
            .node_id
            .clone()
            .unwrap_or_else(|| node_uuid(raft_id)),
        datacenter: network.datacenter.clone(),
        gossip: SocketAddr::new(network.advertise, network.gossip.tcp.port()),
        rpc: rpc_address(options),
        wan_port: network.wan_port,
        raft_id,
        role,
        incarnation: u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX),
    }
}

fn shared_state(
    local: MemberInfo,
    tokens: SharedTokens,
    hashes: Arc<StateHashes>,
    events: mpsc::Receiver<TimedBroadcast>,
    tasks: Tasks,
    stop: CancellationToken,
) -> Arc<Shared> {
    Arc::new(Shared {
        local,
        tokens,
        hashes,
        bootstrap_promise: BootstrapPromise::default(),
        voter_change: tokio::sync::Mutex::default(),
        voter_names: Mutex::default(),
        readers: Mutex::default(),
        leaving: AtomicBool::new(false),
        leave: tokio::sync::Mutex::default(),
        stop_reason: OnceLock::new(),
        cut_off: tokio::sync::watch::Sender::new(false),
        health_history: HealthHistory::default(),
        events: Mutex::new(Some(events)),
        pauses: PauseDetector::default(),
        clock: Clock::default(),
        quota: Quota::default(),
        commit_timings: Timings::default(),
        forwarded_writes: ForwardedWrites::default(),
        tasks,
        stop,
    })
}

/// Runs a future in a runtime, so that the tasks that it starts run there too.
async fn run_in<T: Send + 'static>(runtime: &Handle, future: BoxFuture<'static, T>) -> T {
    // The task is never aborted, so an error is a panic.
    let ended = runtime.spawn(future).await;
    ended.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}
