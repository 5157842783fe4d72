//! What must hold while a fault lasts, and after its repair. Each finding begins with the story that
//! led to it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::load::{AT_AGENT, AT_SERVERS, Load, is_passing};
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
const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Expect<'a> {
    pub(super) site: &'a Site,
    pub(super) load: &'a Load,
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
