//! A node's view of its cluster. Only the public API is used, so any node can be asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use callboard_cluster::tls::Certificate;
use callboard_proto::api::connect::CaRoots;
use callboard_proto::api::health::{HealthCheck, ServiceEntry};
use callboard_proto::api::operator::AutopilotHealth;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::read_result::{ReadResult, Source};
use super::{calls, datacenters};
use crate::api_target::Target;
use crate::datacenter_report::DatacenterReport;
use crate::scheduled_snapshots::SnapshotReport;
use crate::telemetry::RejectionReport;
use crate::traffic::TrafficReport;

/// How many requests run at the same time.
const REQUESTS: usize = 8;

/// Everything that a report is made from.
#[derive(Debug)]
pub struct Facts {
    /// The time, in seconds since 1970.
    pub(super) now: i64,
    /// The settings and statistics of the contacted node.
    pub(super) node: ReadResult<Value>,
    /// The leader's address; empty if there is none.
    pub(super) leader: ReadResult<String>,
    /// The addresses of the voters.
    pub(super) voters: ReadResult<Vec<String>>,
    pub(super) members: ReadResult<Vec<Member>>,
    /// The leader's view of the servers.
    pub(super) servers: ReadResult<AutopilotHealth>,
    /// The checks that do not pass.
    pub checks: [ReadResult<Vec<HealthCheck>>; 2],
    /// All services.
    pub(super) services: ReadResult<BTreeMap<String, Value>>,
    /// The instances of the services that have a check that does not pass.
    pub(super) unhealthy: BTreeMap<String, ReadResult<Vec<ServiceEntry>>>,
    /// The calls between services; none without a leader that collects them.
    pub(super) traffic: Option<ReadResult<TrafficReport>>,
    /// The datacenters; none if there is only one.
    pub(super) datacenters: Option<ReadResult<Vec<DatacenterReport>>>,
    /// The leader's scheduled snapshots; none without a leader that reports them.
    pub(super) snapshots: Option<ReadResult<SnapshotReport>>,
    /// What xDS clients have rejected; none if the node does not report it.
    pub(super) rejections: Option<ReadResult<RejectionReport>>,
    /// The roots of the service mesh.
    pub(super) roots: ReadResult<CaRoots>,
    /// The certificates that the contacted node presents, by address. Only a caller over the
    /// network adds them.
    pub certificates: Vec<(String, Result<Certificate, String>)>,
}

/// Gossip's statuses of a member.
pub(super) const ALIVE: u8 = 1;
pub(super) const FAILED: u8 = 4;

/// A member of the cluster, as gossip knows it.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    /// The node name.
    pub name: String,
    pub(super) addr: String,
    pub(super) port: u16,
    pub(super) status: u8,
    /// What it states about itself.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

impl Member {
    /// Whether it is a server.
    pub fn is_server(&self) -> bool {
        self.tags.get("role").is_some_and(|role| role == "consul")
    }

    /// Its status as a word.
    pub fn status_word(&self) -> &'static str {
        match self.status {
            ALIVE => "alive",
            2 => "leaving",
            3 => "left",
            FAILED => "failed",
            _ => "unknown",
        }
    }

    /// The address at which other servers reach a server.
    pub fn server_address(&self) -> Option<String> {
        let host = if self.addr.contains(':') {
            format!("[{}]", self.addr)
        } else {
            self.addr.clone()
        };
        Some(format!("{host}:{}", self.tags.get("port")?))
    }
}

/// Reads the facts.
///
/// # Errors
/// If the node cannot be reached.
pub async fn gather<S: Source>(api: &S) -> Result<Facts, S::Error> {
    // An unreachable node fails here, once.
    let leader: ReadResult<String> = api.look(Target::new("/v1/status/leader")).await?;
    let has_leader = leader.value().is_some_and(|leader| !leader.is_empty());
    let (
        (node, voters, members, services),
        (critical, warning),
        (servers, roots, traffic, datacenters),
    ) = tokio::try_join!(
        async {
            tokio::try_join!(
                api.look(Target::new("/v1/agent/self")),
                api.look(Target::new("/v1/status/peers")),
                api.look(Target::new("/v1/agent/members")),
                api.look(Target::new("/v1/catalog/services")),
            )
        },
        async {
            tokio::try_join!(
                api.look(Target::new("/v1/health/state/critical")),
                api.look(Target::new("/v1/health/state/warning")),
            )
        },
        async {
            tokio::try_join!(
                of_leader(api, has_leader, "/v1/operator/autopilot/health"),
                of_leader(api, has_leader, "/v1/connect/ca/roots"),
                async {
                    if has_leader {
                        calls::read(api, REQUESTS).await
                    } else {
                        Ok(None)
                    }
                },
                datacenters::read(api),
            )
        },
    )?;
    let checks = [critical, warning];
    let schedule = Target::new("/v1/operator/snapshots");
    let (unhealthy, rejections, snapshots) = tokio::try_join!(
        unhealthy(api, &checks),
        api.look_if_known(Target::new("/v1/xds/rejections")),
        async {
            if has_leader {
                api.look_if_known(schedule).await
            } else {
                Ok(None)
            }
        },
    )?;
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let now = i64::try_from(now).unwrap_or(i64::MAX);
    Ok(Facts {
        now,
        node,
        leader,
        voters,
        members,
        servers,
        checks,
        services,
        unhealthy,
        traffic,
        datacenters,
        roots,
        snapshots,
        rejections,
        certificates: Vec::new(),
    })
}

/// Reads what only the leader knows. Without a leader, a node waits for seconds before it says so.
async fn of_leader<T: DeserializeOwned, S: Source>(
    api: &S,
    has_leader: bool,
    path: &str,
) -> Result<ReadResult<T>, S::Error> {
    if has_leader {
        api.look(Target::new(path)).await
    } else {
        Ok(ReadResult::Failed("there is no leader".to_owned()))
    }
}

/// Reads the instances of every service that has, or runs on a node that has, a check that does not
/// pass.
async fn unhealthy<S: Source>(
    api: &S,
    checks: &[ReadResult<Vec<HealthCheck>>],
) -> Result<BTreeMap<String, ReadResult<Vec<ServiceEntry>>>, S::Error> {
    let checks: Vec<&HealthCheck> = checks
        .iter()
        .filter_map(ReadResult::value)
        .flatten()
        .collect();
    let mut names: BTreeSet<String> = checks
        .iter()
        .map(|check| check.service.to_string())
        .filter(|name| !name.is_empty())
        .collect();
    let nodes: BTreeSet<&str> = checks
        .iter()
        .filter(|check| check.service.as_str().is_empty())
        .map(|check| check.node.as_str())
        .collect();
    let targets: Vec<Target> = nodes
        .into_iter()
        .map(|node| Target::of("/v1/catalog/node/", node))
        .collect();
    let on_nodes = stream::iter(targets)
        .map(|target| api.look::<Value>(target))
        .buffered(REQUESTS);
    for node in on_nodes.try_collect::<Vec<_>>().await? {
        let services = node.value().and_then(|node| node["Services"].as_object());
        let service = |instance: &Value| instance["Service"].as_str().map(str::to_owned);
        names.extend(
            services
                .into_iter()
                .flat_map(|services| services.values())
                .filter_map(service),
        );
    }
    let read = stream::iter(names).map(|name| async move {
        let seen = api.look(Target::of("/v1/health/service/", &name)).await?;
        Ok((name, seen))
    });
    read.buffered(REQUESTS).try_collect().await
}
