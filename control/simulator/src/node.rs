//! A simulated host: starts a server or a client agent, and starts it again when it has died.
//!
//! From its death on, a process reaches neither disk nor network nor clients; its tasks are then
//! shut down.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::{self, SharedTokens};
use callboard_cluster::identity::Identity;
use callboard_cluster::links::{LinkOptions, Links};
use callboard_cluster::{
    self as cluster, BootstrapMode, Cluster, ClusterOptions, GossipOptions, GossipSockets,
    RpcHandlers, RpcServer, retry_join,
};
use callboard_consensus::{Options, Role};
use callboard_node::connect::{Authority, AuthorityOptions};
use callboard_node::datacenters::replication::Replication;
use callboard_node::health::check::{self, CheckSettings, Checks};
use callboard_node::health::session::{self, SessionSettings, Sessions};
use callboard_node::local_state::{self, LocalState};
use callboard_proto::NodeName;
use callboard_proto::config_entry::Action;
use callboard_registry::{AutopilotSettings, Topic};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::disk::{Disk, Mount};
use crate::history::{KEYS, value};
use crate::network::{Interface, Network};
use crate::scheduler;
use crate::surroundings::{self, PermitAll, no_access_control};

/// How long a cluster without faults may take to serve at every server.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// The pause before a server starts again on a full disk.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// The state that the servers of a cluster share.
pub(crate) struct Setup {
    pub(crate) network: Arc<Network>,
    pub(crate) size: u8,
    pub(crate) consensus: Options,
    /// 1 or 2 in a run with two datacenters, of which the first begins as the primary.
    pub(crate) datacenter: Option<u8>,
    /// Whether autopilot removes a failed server once another has replaced it.
    pub(crate) cleanup: bool,
}

/// The configuration of one node.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// `None` for a client agent.
    pub(crate) bootstrap: Option<BootstrapMode>,
    pub(crate) retry_join: Vec<String>,
}

impl Setup {
    pub(crate) fn ip(&self, number: u8) -> IpAddr {
        ip(self.datacenter.unwrap_or(1), number)
    }
}

pub(crate) struct Node {
    pub(crate) name: NodeName,
    pub(crate) ip: IpAddr,
    pub(crate) settings: Mutex<Settings>,
    pub(crate) disk: Arc<Mutex<Disk>>,
    /// The outage that follows the next death of the process.
    pub(crate) outage: Mutex<Outage>,
    /// Whether the operator keeps the server from starting.
    pub(crate) switched_off: watch::Sender<bool>,
    pub(crate) is_paused: watch::Sender<bool>,
    process: Mutex<Option<Arc<Process>>>,
}

#[derive(Debug, Default)]
pub(crate) struct Outage {
    pub(crate) length: Duration,
    pub(crate) effect: Effect,
    /// The number of changes of the disk after which the next process loses power, most likely
    /// during its start.
    pub(crate) again_after: Option<u32>,
}

/// What an outage does to the disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Effect {
    None,
    #[default]
    PowerLoss,
    Damage,
}

/// A running node.
pub(crate) struct Process {
    pub(crate) cluster: Cluster,
    pub(crate) identity: Arc<Identity>,
    pub(crate) local: LocalState,
    pub(crate) sessions: Sessions,
    pub(crate) checks: Checks,
    pub(crate) authority: Authority,
    pub(crate) replication: Option<Replication>,
    pub(crate) dead: CancellationToken,
    is_paused: watch::Receiver<bool>,
    /// The value of the first key as a blocked reader last saw it.
    pub(crate) watched: Mutex<u64>,
}

fn ip(datacenter: u8, number: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, (datacenter - 1) * 100 + number])
}

/// The CA of a server. A run with two datacenters does not exercise it, so it is off there.
fn authority(cluster: &Cluster, setup: &Setup) -> Authority {
    let options = AuthorityOptions {
        datacenter: cluster.local_member().datacenter.as_str().into(),
        primary: "dc1".into(),
        enabled: setup.datacenter.is_none(),
        default_action: Action::Allow,
        first: std::iter::empty().collect(),
    };
    Authority::new(cluster.clone(), options)
}

impl Node {
    /// Starts one of the `setup.size` servers that form a cluster together.
    pub(crate) fn start(number: u8, setup: &Arc<Setup>) -> Arc<Node> {
        let bootstrap = if setup.size == 1 {
            BootstrapMode::Alone
        } else {
            BootstrapMode::Expect(setup.size.into())
        };
        let others = (1..=setup.size).filter(|other| *other != number);
        let settings = Settings {
            bootstrap: Some(bootstrap),
            retry_join: others.map(|other| setup.ip(other).to_string()).collect(),
        };
        Node::start_with(number, setup, settings)
    }

    pub(crate) fn start_with(number: u8, setup: &Arc<Setup>, settings: Settings) -> Arc<Node> {
        let name = NodeName::parse(&format!("s{number}")).expect("it is a name");
        let (disk, outage, switched_off, process) = Default::default();
        let node = Arc::new(Node {
            name,
            ip: setup.ip(number),
            settings: Mutex::new(settings),
            disk,
            outage,
            switched_off,
            is_paused: watch::Sender::default(),
            process,
        });
        scheduler::add_host(
            node.is_paused.subscribe(),
            node.clone().supervise(setup.clone()),
        );
        node
    }

    /// Kills the node, and keeps it from starting again.
    pub(crate) fn switch_off(&self) {
        self.switched_off.send_replace(true);
        if let Some(process) = self.process() {
            process.dead.cancel();
        }
    }

    /// The node, if it runs.
    pub(crate) fn process(&self) -> Option<Arc<Process>> {
        self.process
            .lock()
            .clone()
            .filter(|process| !process.dead.is_cancelled())
    }

    /// Starts the server again and again, as a service manager does.
    async fn supervise(self: Arc<Self>, setup: Arc<Setup>) {
        loop {
            let dead = CancellationToken::new();
            let reason = match Box::pin(Cluster::start(self.options(&setup, &dead))).await {
                Ok((cluster, rpc)) => self.serve(cluster, rpc, &setup, &dead).await,
                Err(error) => format!("{:#}", anyhow::Error::from(error)),
            };

            // A server may stop only because it was killed or its disk is full; all else is a
            // finding.
            let is_expected = dead.is_cancelled()
                || reason.contains(&std::io::ErrorKind::StorageFull.to_string());
            assert!(is_expected, "{} stopped: {reason}", self.name);
            dead.cancel();

            let outage = std::mem::take(&mut *self.outage.lock());
            info!(node = %self.name, ?outage, reason, "down");
            match outage.effect {
                Effect::None => {}
                Effect::PowerLoss => self.disk.lock().lose_power(),
                Effect::Damage => self.disk.lock().damage(),
            }

            sleep(outage.length).await;
            if self.disk.lock().capacity.is_some() {
                sleep(RESTART_DELAY).await;
            }
            // A recovery keeps servers off, as an operator would.
            self.switched_off
                .subscribe()
                .wait_for(|off| !off)
                .await
                .expect("the node has the sender");
            // Some outages make the next process die too, most likely during its start.
            self.disk.lock().dies_after = outage.again_after;
        }
    }

    /// Runs a started server until it is killed or stops by itself, and returns why it ended.
    async fn serve(
        &self,
        cluster: Cluster,
        rpc: RpcServer,
        setup: &Setup,
        dead: &CancellationToken,
    ) -> String {
        info!(node = %self.name, id = cluster.node_id(), "up");
        let sessions = Sessions::new(
            cluster.clone(),
            SessionSettings {
                ttl_min: Duration::ZERO,
            },
        );
        let checks = Checks::new(
            cluster.clone(),
            CheckSettings::default(),
            no_access_control(),
        );
        rpc.serve(RpcHandlers {
            checks: Some(Arc::new(checks.clone())),
            sessions: Some(Arc::new(sessions.clone())),
            access_control: Some(Arc::new(PermitAll)),
            ..RpcHandlers::default()
        });
        tokio::spawn(check::watch(checks.clone(), dead.clone()));
        tokio::spawn(session::watch(sessions.clone(), dead.clone()));
        let expiry = acl::delete_expired_tokens(cluster.clone(), dead.clone());
        tokio::spawn(expiry);
        let authority = authority(&cluster, setup);
        let (identity, local) = self.take_part(&cluster, dead).await;

        // The datacenters have the numbers 1 and 2, so `3 - own` is the other one.
        let replication = setup
            .datacenter
            .map(|own| self.link(&cluster, &authority, setup, 3 - own, dead));

        let process = Arc::new(Process {
            cluster: cluster.clone(),
            identity,
            local,
            sessions,
            replication,
            dead: dead.clone(),
            checks,
            authority,
            is_paused: self.is_paused.subscribe(),
            watched: 0.into(),
        });
        *self.process.lock() = Some(process.clone());

        // This loop is the blocked reader whose wake-up `invariants` checks.
        let mut status = cluster.subscribe();
        let mut key = cluster.hub().subscribe(&[Topic::Key(KEYS[0].into())]);
        loop {
            *process.watched.lock() = value(&cluster.registry(), KEYS[0]);
            tokio::select! {
                () = dead.cancelled() => break,
                _ = status.wait_for(|status| status.role == Role::Stopped) => break,
                () = key.changed() => {}
            }
        }

        let reason = cluster
            .stop_reason()
            .or(cluster.status().fatal)
            .unwrap_or_default();
        tokio::spawn(async move { cluster.shutdown().await });
        reason
    }

    /// Joins the cluster, and keeps this node and what is registered with it in the catalog.
    async fn take_part(
        &self,
        cluster: &Cluster,
        dead: &CancellationToken,
    ) -> (Arc<Identity>, LocalState) {
        let identity = Arc::new(surroundings::identity(cluster, &self.name, self.ip));
        let local = LocalState::open(cluster.clone(), no_access_control(), identity.clone(), None);
        let local = local.await.expect("it has no files");
        tokio::spawn(local_state::run(local.clone(), dead.clone()));
        cluster.follow_servers();

        let leader = cluster.clone();
        let stop = dead.clone();
        let own = identity.clone();
        tokio::spawn(async move {
            let register = |term| surroundings::register_leader(term, own.clone());
            leader.while_leader(stop, register).await;
        });

        let addresses = self.settings.lock().retry_join.clone();
        if !addresses.is_empty() {
            let interval = Duration::from_secs(1);
            let joining = retry_join(cluster.clone(), addresses, interval, None, dead.clone());
            tokio::spawn(joining);
        }
        (identity, local)
    }

    /// Starts the link to the other datacenter, and replication.
    fn link(
        &self,
        cluster: &Cluster,
        authority: &Authority,
        setup: &Setup,
        other: u8,
        dead: &CancellationToken,
    ) -> Replication {
        let interface = Interface {
            network: setup.network.clone(),
            ip: self.ip,
            dead: dead.clone(),
        };
        let port = interface.listen(8302);
        let options = LinkOptions {
            disabled: None,
            dialer: Arc::new(interface),
            tls: None,
            domain: String::new(),
            advertise: self.ip,
            access_control: false,
            primary: "dc1".to_owned(),
            file: None,
            retry_join: vec![ip(other, 1).to_string()],
            retry_interval: Duration::from_secs(1),
        };
        let links = Links::new(cluster.clone(), options);

        let acl = no_access_control();
        let replication = Replication::new(cluster.clone(), links.clone(), acl, authority.clone());

        tokio::spawn(
            links
                .clone()
                .serve(port, vec![Arc::new(replication.clone())], dead.clone()),
        );
        tokio::spawn(links.run(dead.clone()));
        tokio::spawn(replication.clone().run(dead.clone()));
        replication
    }

    /// The options of one start of this server, on the simulated network and disk. `dead` cuts the
    /// process off from both.
    fn options(&self, setup: &Setup, dead: &CancellationToken) -> ClusterOptions {
        let interface = Interface {
            network: setup.network.clone(),
            ip: self.ip,
            dead: dead.clone(),
        };
        let settings = self.settings.lock().clone();
        let is_server = settings.bootstrap.is_some();
        let network = cluster::Network {
            rpc: interface.listen(8300),
            gossip: GossipSockets {
                udp: interface.receive(8301),
                tcp: interface.listen(8301),
                dialer: Arc::new(interface),
            },
            tls: None,
            connections_per_address: 1024,
            keyring: Arc::default(),
            advertise: self.ip,
            name: self.name.clone(),
            node_id: None,
            datacenter: format!("dc{}", setup.datacenter.unwrap_or(1)),
            wan_port: 8302,
            server: is_server,
            observer: !is_server,
            gossip_options: GossipOptions {
                failed_retention: Duration::from_secs(3600),
                coordinates: false,
            },
        };

        let mount = Mount {
            disk: self.disk.clone(),
            dead: dead.clone(),
        };
        let stabilization = Duration::from_millis(200);
        ClusterOptions {
            data_dir: None,
            consensus: Options {
                folder: is_server.then(|| Arc::new(mount) as _),
                ..setup.consensus.clone()
            },
            // One thread for everything keeps a run reproducible.
            consensus_runtime: tokio::runtime::Handle::current(),
            bootstrap: settings.bootstrap.unwrap_or(BootstrapMode::Join),
            ask_first: settings.retry_join,
            network,
            leader_wait: Duration::from_secs(7),
            raft_multiplier: 1,
            tokens: SharedTokens::default(),
            autopilot: AutopilotSettings {
                cleanup: setup.cleanup,
                stabilization,
                ..AutopilotSettings::default()
            },
        }
    }
}

impl Process {
    /// The response to a request, unless it is an error, comes too late, or the process dies
    /// before.
    pub(crate) async fn answer<T, E>(
        &self,
        within: Duration,
        request: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            () = self.dead.cancelled() => None,
            answer = tokio::time::timeout(within, self.work_on(request)) => answer.ok()?.ok(),
        }
    }

    /// A request runs in the task of its client, but is work of this process, and pauses with it.
    async fn work_on<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = std::pin::pin!(request);
        let mut pauses = self.is_paused.clone();
        loop {
            let is_paused = *pauses.borrow_and_update();
            tokio::select! {
                biased;
                Ok(()) = pauses.changed() => {}
                response = &mut request, if !is_paused => return response,
            }
        }
    }
}

/// Waits until a condition has held at each server.
pub(crate) async fn until_all(
    nodes: &[Arc<Node>],
    failure: &str,
    holds: impl AsyncFn(&Process) -> bool,
) {
    let deadline = Instant::now() + RECOVERY_MAX;
    for node in nodes {
        loop {
            let process = node.process();
            if let Some(process) = &process
                && holds(process).await
            {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "{} {failure}\n{:?}",
                node.name,
                process.map(|at| at.cluster.status())
            );
            sleep(Duration::from_millis(100)).await;
        }
    }
}
