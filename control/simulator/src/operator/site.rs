//! The hosts of a run, and what is true of them: which run, which reach each other, which leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use callboard_cluster::BootstrapMode;
use callboard_consensus::Options;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::node::{Node, Process, Settings, Setup};

/// Servers have the addresses up to this number. `retry_join` lists them all, as a name in DNS
/// lists whichever servers there are.
const SERVER_NUMBER_MAX: u8 = 24;
const AGENT_NUMBER: u8 = 50;
/// The time in which the tasks of a killed process end.
const WIND_DOWN: Duration = Duration::from_secs(1);

pub(super) struct Site {
    pub(super) setup: Arc<Setup>,
    pub(super) agent: Arc<Node>,
    /// The servers that are meant to form the cluster, whether they run or not.
    servers: Mutex<Vec<Arc<Node>>>,
    last_number: AtomicU8,
}

impl Site {
    /// Starts three or five servers and a client agent.
    pub(super) fn start(consensus: Options) -> Site {
        let setup = Arc::new(Setup {
            network: Arc::default(),
            size: [3, 3, 5][fastrand::usize(..3)],
            consensus,
            datacenter: None,
            cleanup: true,
        });
        let agent = Node::start_with(AGENT_NUMBER, &setup, joining(&setup, None));
        let site = Site {
            setup,
            agent,
            servers: Mutex::default(),
            last_number: AtomicU8::new(0),
        };
        site.start_cluster();
        site
    }

    /// Starts the servers of a new cluster, in one of the ways that the manual has.
    pub(super) fn start_cluster(&self) {
        let size = self.setup.size;
        if fastrand::bool() {
            for _ in 0..size {
                self.add(self.settings(BootstrapMode::Expect(size.into())));
            }
            return;
        }

        // The first server has `bootstrap`, and may leave it to the others to find it.
        let mut first = self.settings(BootstrapMode::Alone);
        if fastrand::bool() {
            first.retry_join.clear();
        }
        self.add(first);
        for _ in 1..size {
            self.add(self.settings(BootstrapMode::Join));
        }
    }

    pub(super) fn settings(&self, bootstrap: BootstrapMode) -> Settings {
        joining(&self.setup, Some(bootstrap))
    }

    /// Starts a server with a new name at a new address.
    pub(super) fn add(&self, settings: Settings) -> Arc<Node> {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        assert!(number <= SERVER_NUMBER_MAX, "the run needs more addresses");
        let server = Node::start_with(number, &self.setup, settings);
        self.servers.lock().push(server.clone());
        server
    }

    /// Kills servers, and returns when they can be started again.
    pub(super) async fn stop(&self, servers: &[Arc<Node>]) {
        for server in servers {
            server.switch_off();
        }
        sleep(WIND_DOWN).await;
    }

    /// Takes servers away for good.
    pub(super) async fn retire(&self, retired: &[Arc<Node>]) {
        let is_retired = |server: &Arc<Node>| retired.iter().any(|it| Arc::ptr_eq(it, server));
        self.servers.lock().retain(|server| !is_retired(server));
        self.stop(retired).await;

        // A paused host costs the simulation no time.
        for server in retired {
            server.is_paused.send_replace(true);
        }
    }

    /// Mends the network, and starts the servers that are switched off.
    pub(super) fn restore(&self) {
        *self.setup.network.links.lock() = Default::default();
        for server in self.servers() {
            server.switched_off.send_replace(false);
        }
    }

    pub(super) fn servers(&self) -> Vec<Arc<Node>> {
        self.servers.lock().clone()
    }

    /// The servers that run, in a random order.
    pub(super) fn running(&self) -> Vec<Arc<Node>> {
        let mut running = self.servers();
        running.retain(|server| server.process().is_some());
        fastrand::shuffle(&mut running);
        running
    }

    /// The server that leads in the latest term.
    pub(super) fn leader(&self) -> Option<(Arc<Node>, Arc<Process>)> {
        let servers = self.servers().into_iter();
        servers
            .filter_map(|server| Some((server.clone(), server.process()?)))
            .filter(|(_, at)| at.cluster.is_leader())
            .max_by_key(|(_, at)| at.cluster.status().term)
    }

    pub(super) fn connect(&self, one: &Node, other: &Node) -> bool {
        self.setup.network.links.lock().connect(one.ip, other.ip)
    }

    /// Whether a majority of the voters in the newest log run, and all of them reach each other.
    pub(super) fn has_connected_majority(&self) -> bool {
        let servers = self.servers();
        let statuses = servers
            .iter()
            .filter_map(|server| Some(server.process()?.cluster.status()));
        let Some(newest) = statuses.max_by_key(|status| (status.term, status.last_log)) else {
            return false;
        };

        let votes = |at: Arc<Process>| newest.voters.iter().any(|it| it.id == at.cluster.node_id());
        let running: Vec<&Node> = servers
            .iter()
            .filter(|server| server.process().is_some_and(votes))
            .map(|server| &**server)
            .collect();
        self.most_connected(&running) > newest.voters.len() / 2
    }

    /// The size of the largest group of these hosts in which all reach each other.
    fn most_connected(&self, hosts: &[&Node]) -> usize {
        let Some((first, others)) = hosts.split_first() else {
            return 0;
        };
        let mut neighbours = others.to_vec();
        neighbours.retain(|other| self.connect(first, other));
        let with_first = 1 + self.most_connected(&neighbours);
        with_first.max(self.most_connected(others))
    }
}

fn joining(setup: &Setup, bootstrap: Option<BootstrapMode>) -> Settings {
    let numbers = 1..=SERVER_NUMBER_MAX;
    Settings {
        bootstrap,
        retry_join: numbers.map(|number| setup.ip(number).to_string()).collect(),
    }
}
