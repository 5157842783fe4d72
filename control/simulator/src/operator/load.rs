//! What the hosts of a site carry: a writer at each node, and applications that send heartbeats.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_node::health::check::Heartbeat;
use callboard_node::local_state::{Writer, Written};
use callboard_proto::api::check::CheckRequest;
use callboard_proto::check::SERF_HEALTH;
use callboard_proto::duration::GoDuration;
use callboard_proto::{CheckId, CheckStatus, InstanceId};
use callboard_registry::{Command, KvCondition, NodeUpdate, Registration, Registry};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::site::Site;
use crate::node::{Node, Process};
use crate::system::{elapsed, millis};

/// The SDK's default. It sends a heartbeat after a third of it, and waits half of it for a response.
const TTL: Duration = Duration::from_secs(10);
/// How long a writer waits for a response.
const PATIENCE: Duration = Duration::from_secs(2);
/// The application that uses the client agent. The others list all servers.
pub(super) const AT_AGENT: &str = "at-agent";
pub(super) const AT_SERVERS: [&str; 3] = ["at-servers-1", "at-servers-2", "at-servers-3"];

#[derive(Default)]
struct Writes {
    count: usize,
    /// When a write last succeeded at each host.
    last: BTreeMap<IpAddr, Duration>,
}

pub(super) struct Load {
    writes: Arc<Mutex<Writes>>,
}

impl Load {
    pub(super) fn start(site: &Arc<Site>) -> Load {
        let writes = Arc::<Mutex<Writes>>::default();
        tokio::spawn(keep_writing(site.clone(), writes.clone()));

        tokio::spawn(application(site.clone(), AT_AGENT, site.agent.clone()));
        for (name, server) in AT_SERVERS.into_iter().zip(site.servers()) {
            tokio::spawn(application(site.clone(), name, server));
        }
        Load { writes }
    }

    pub(super) fn writes(&self) -> usize {
        self.writes.lock().count
    }

    /// Whether a write has succeeded at a node since a time.
    pub(super) fn has_written(&self, node: &Node, since: Duration) -> bool {
        let last = self.writes.lock().last.get(&node.ip).copied();
        last.is_some_and(|last| last >= since)
    }
}

/// Whether callers would use an application: its check passes on a node that is alive.
pub(super) fn is_passing(registry: &Registry, application: &str) -> bool {
    registry.nodes().any(|node| {
        [application, SERF_HEALTH].iter().all(|id| {
            let check = registry.check(&node.name, id);
            check.is_some_and(|check| check.status == CheckStatus::Passing)
        })
    })
}

async fn keep_writing(site: Arc<Site>, writes: Arc<Mutex<Writes>>) {
    loop {
        for node in site.servers().into_iter().chain([site.agent.clone()]) {
            tokio::spawn(write(node, writes.clone()));
        }
        sleep(millis(500..1500)).await;
    }
}

async fn write(node: Arc<Node>, writes: Arc<Mutex<Writes>>) {
    let Some(at) = node.process() else { return };
    let command = Command::KvSet {
        key: "written".into(),
        value: Arc::default(),
        flags: fastrand::u64(..),
        condition: KvCondition::Always,
    };

    let sent = elapsed();
    if at
        .answer(PATIENCE, at.cluster.propose(command))
        .await
        .is_some()
    {
        let mut writes = writes.lock();
        writes.count += 1;
        writes.last.insert(node.ip, sent);
    }
}

/// Keeps a TTL check passing by the rules of the SDK, which has no part in the simulation: it stays
/// at a node until that fails or is cut off, and registers wherever its check is unknown.
async fn application(site: Arc<Site>, name: &'static str, mut node: Arc<Node>) {
    loop {
        let mut others = if name == AT_AGENT {
            Vec::new()
        } else {
            site.servers()
        };
        others.retain(|other| !Arc::ptr_eq(other, &node));

        for candidate in [node.clone()].into_iter().chain(others) {
            let Some(at) = candidate.process() else {
                continue;
            };
            if at.answer(TTL / 2, report(&at, name)).await.is_some() {
                node = candidate;
                break;
            }
        }

        let has_leader = |at: Arc<Process>| !at.cluster.leader_address().is_empty();
        let mut servers = site.servers().into_iter();
        if node.process().is_some_and(|at| at.cluster.is_cut_off())
            && let Some(better) = servers.find(|it| it.process().is_some_and(has_leader))
        {
            node = better;
            continue;
        }
        sleep(TTL / 3).await;
    }
}

/// Sends a heartbeat to a node, or registers there, as its HTTP API would.
async fn report(at: &Process, name: &str) -> anyhow::Result<()> {
    let node = at.identity.node_name.clone();
    let id = CheckId::parse(name)?;
    if at.local.has_check(&id) {
        let beat = Heartbeat {
            node,
            id,
            status: CheckStatus::Passing,
            output: String::new(),
            condition: None,
            figures: None,
            presence: None,
        };
        at.local.heartbeat(&at.checks, Writer::Client, beat).await?;
        return Ok(());
    }

    let request = CheckRequest {
        id: name.to_owned(),
        status: "passing".to_owned(),
        ttl: GoDuration(TTL.as_nanos() as i64),
        ..CheckRequest::default()
    };
    let check = request.validate(&node, InstanceId::none(), None, Some(name))?;
    let registration = Command::Register(Box::new(Registration {
        node: at.identity.node(),
        node_update: NodeUpdate::Ensure,
        instance: None,
        checks: vec![check.into()],
        checks_replace: false,
    }));
    if at.local.write(Writer::Client, registration).await? == Written::Registry {
        at.checks.registered(&node, vec![id]).await;
    }
    Ok(())
}
