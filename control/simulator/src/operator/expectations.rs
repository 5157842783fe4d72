//! What must hold while a fault lasts, and after its repair. Each finding begins with the story that
//! led to it.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use super::load::{AT_AGENT, AT_SERVERS, Load, is_passing};
use super::locks::Holders;
use super::site::Site;
use crate::node::{Node, Process, until_all};
use crate::system::elapsed;

/// How long a fault lasts: longer than a TTL, and than gossip needs to declare a member dead.
const FAULT_LASTS: Duration = Duration::from_secs(22);
/// The longest time without a write at a node that can have one.
const WRITE_GAP_MAX: Duration = Duration::from_secs(8);
/// The time in which an application notices a fault, and moves to another server.
const MOVE_MAX: Duration = Duration::from_secs(10);
/// The longest time without a write at the agent, and so without a heartbeat of its application. It
/// tries the servers one after the other, and only then looks for a detour.
const AGENT_GAP_MAX: Duration = Duration::from_secs(15);
/// The time in which the lock gets a holder: the session of a silent one ends after twice its TTL,
/// and the lock delay follows.
const HOLDER_WAIT_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Expect<'a> {
    pub(super) site: &'a Site,
    pub(super) load: &'a Load,
    pub(super) holders: &'a Mutex<Holders>,
}

impl Expect<'_> {
    /// While the present faults last, a connected majority writes, and an application that reaches
    /// it stays passing.
    pub(super) async fn service_goes_on(&self, story: &str) {
        let begun = elapsed();
        while elapsed() < begun + FAULT_LASTS {
            sleep(LOOK_EVERY).await;
            let lasted = elapsed() - begun;
            if !self.site.has_connected_majority() {
                continue;
            }

            if lasted >= WRITE_GAP_MAX {
                assert!(
                    self.has_written(elapsed() - WRITE_GAP_MAX),
                    "{story}: a connected majority takes no write"
                );
            }
            if lasted >= MOVE_MAX {
                self.applications_pass(&AT_SERVERS, story);
            }
            if lasted >= AGENT_GAP_MAX && self.agent_reaches_majority() {
                let since = elapsed() - AGENT_GAP_MAX;
                assert!(
                    self.load.has_written(&self.site.agent, since),
                    "{story}: the agent reaches the majority, but takes no write"
                );
                self.applications_pass(&[AT_AGENT], story);
            }
        }
    }

    /// While no host can connect to a leader, no application expires. If the other servers are a
    /// majority, each of them takes writes.
    pub(super) async fn silence_expires_nothing(&self, leader: &Node, story: &str) {
        // An application whose server has just died may have expired already.
        let begun = elapsed();
        let present = self.site.leader().map(|(_, at)| at.cluster.registry());
        let mut passing = AT_SERVERS.to_vec();
        passing.retain(|it| present.as_ref().is_some_and(|rows| is_passing(rows, it)));
        let has_lost_server = self.site.running().len() < self.site.servers().len();

        while elapsed() < begun + FAULT_LASTS {
            sleep(LOOK_EVERY).await;
            if !has_lost_server {
                self.applications_pass(&passing, story);
            }
        }

        if self.site.has_connected_majority() {
            for server in self.site.running().iter().filter(|it| it.ip != leader.ip) {
                assert!(
                    self.load.has_written(server, elapsed() - WRITE_GAP_MAX),
                    "{story}: {} takes no write",
                    server.name
                );
            }
        }
    }

    /// All applications pass for a while.
    pub(super) async fn applications_stay(&self, time: Duration, story: &str) {
        let begun = elapsed();
        while elapsed() < begun + time {
            self.applications_pass(&AT_SERVERS, story);
            self.applications_pass(&[AT_AGENT], story);
            sleep(LOOK_EVERY).await;
        }
    }

    /// An application soon gets the lock.
    pub(super) async fn a_holder(&self, story: &str) {
        let begun = elapsed();
        while self.holders.lock().last_taken < begun {
            assert!(
                elapsed() < begun + HOLDER_WAIT_MAX,
                "{story}: the lock gets no holder"
            );
            sleep(LOOK_EVERY).await;
        }
    }

    /// A server that has lost its data, and has begun a cluster beside its former one, stops serving.
    pub(super) async fn takes_no_write_alone(&self, server: &Node, story: &str) {
        sleep(WRITE_GAP_MAX).await;
        let begun = elapsed();
        sleep(WRITE_GAP_MAX).await;
        assert!(
            !self.is_split() || !self.load.has_written(server, begun),
            "{story}: it knows of its former cluster, and takes writes"
        );
    }

    /// The cluster takes a write soon, whichever voters it has now.
    pub(super) async fn a_write(&self, story: &str) {
        let begun = elapsed();
        while !self.has_written(begun) {
            assert!(elapsed() < begun + WRITE_GAP_MAX, "{story}: writes stop");
            sleep(LOOK_EVERY).await;
        }
    }

    /// The servers that run belong to one cluster, or to none.
    pub(super) fn one_cluster(&self, story: &str) {
        assert!(!self.is_split(), "{story}: there are two clusters");
    }

    /// If there are two clusters, each of their servers soon says so.
    pub(super) async fn split_is_reported(&self, story: &str) {
        let reports = async |at: &Process| {
            let quorum = at.cluster.quorum().await.unwrap_or_default();
            !self.is_split() || !quorum.foreign_servers.is_empty()
        };
        let failure = format!("does not report the other cluster, after: {story}");
        until_all(&self.site.servers(), &failure, reports).await;
    }

    /// Every server soon says that only a recovery helps.
    pub(super) async fn loss_is_reported(&self, story: &str) {
        let reports = async |at: &Process| at.cluster.quorum().await.is_some_and(|it| it.is_lost());
        let failure = format!("does not report the lost majority, after: {story}");
        until_all(&self.site.servers(), &failure, reports).await;
    }

    fn is_split(&self) -> bool {
        let servers = self.site.servers();
        let ids: BTreeSet<String> = servers
            .iter()
            .filter_map(|server| Some(server.process()?.cluster.id()))
            .filter(|id| !id.is_empty())
            .collect();
        ids.len() > 1
    }

    /// All servers vote in one cluster, every node writes, and every application passes.
    pub(super) async fn whole(&self, story: &str) {
        let begun = elapsed();
        let servers = self.site.servers();
        let all_vote = async |at: &Process| {
            let status = at.cluster.status();
            let votes = |server: &Node| {
                let id = server.process().map(|at| at.cluster.node_id());
                status.voters.iter().any(|voter| Some(voter.id) == id)
            };
            status.settled
                && status.voters.len() == servers.len()
                && servers.iter().all(|server| votes(server))
        };
        let failure = format!("is in no cluster in which all vote, after: {story}");
        until_all(&servers, &failure, all_vote).await;

        let failure = format!("takes no write, after: {story}");
        for node in servers.iter().chain([&self.site.agent]) {
            let writes = async |_: &Process| self.load.has_written(node, begun);
            until_all(std::slice::from_ref(node), &failure, writes).await;
        }

        let all_pass = async |at: &Process| {
            let registry = at.cluster.registry();
            let mut applications = AT_SERVERS.iter().chain([&AT_AGENT]);
            applications.all(|application| is_passing(&registry, application))
        };
        let failure = format!("lacks a passing application, after: {story}");
        until_all(&servers, &failure, all_pass).await;
        self.one_cluster(story);

        // A holder from before a loss of data stops by its own clock.
        if self.holders.lock().is_data_lost {
            sleep(FAULT_LASTS).await;
            self.holders.lock().is_data_lost = false;
        }
    }

    fn has_written(&self, since: Duration) -> bool {
        let servers = self.site.servers();
        servers.iter().any(|it| self.load.has_written(it, since))
    }

    fn agent_reaches_majority(&self) -> bool {
        let Some((leader, _)) = self.site.leader() else {
            return false;
        };
        let is_way_to_leader = |server: &Node| {
            server.process().is_some()
                && self.site.connect(&self.site.agent, server)
                && self.site.connect(server, &leader)
        };
        self.site.servers().iter().any(|it| is_way_to_leader(it))
    }

    fn applications_pass(&self, applications: &[&str], story: &str) {
        let Some((_, at)) = self.site.leader() else {
            return;
        };

        let registry = at.cluster.registry();
        for application in applications {
            assert!(
                is_passing(&registry, application),
                "{story}: {application} reaches the majority, but does not pass"
            );
        }
    }
}
