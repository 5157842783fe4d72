//! A node's view of its cluster. The public API shows all of it, so any node can be asked.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use callboard_common::responses::bridge::BridgeReport;
use callboard_common::responses::datacenters::DatacenterReport;
use callboard_common::responses::enforcement::Enforcement;
use callboard_common::responses::quorum::Quorum;
use callboard_common::responses::snapshots::SnapshotReport;
use callboard_common::responses::xds::RejectionReport;
use callboard_common::target::Target;
use callboard_common::tls::Certificate;
use callboard_proto::api::connect::CaRoots;
use callboard_proto::api::operator::AutopilotHealth;
use callboard_proto::config_entry::ConfigEntry;
use serde::Deserialize;
use serde::de::IgnoredAny;
use time::OffsetDateTime;

use super::catalog::CatalogHealth;
use super::member::Member;
use super::read_quorum::read_quorum;
use super::read_result::{ReadResult, Source};
use super::{datacenters, releases, settings, site};
use crate::traffic::TrafficReport;

/// How long an election may take. One that ends within this time is no problem.
const ELECTION: Duration = Duration::from_secs(4);
const ELECTION_POLL: Duration = Duration::from_millis(400);

/// Everything that a report is made from.
#[derive(Debug)]
pub struct Facts {
    /// The time, in seconds since 1970.
    pub(super) now: i64,
    /// The settings of the contacted node.
    pub(super) node: ReadResult<NodeSettings>,
    /// The leader's address; empty if there is none.
    pub(super) leader: ReadResult<String>,
    /// The voters, and which of them respond.
    pub(super) quorum: ReadResult<Quorum>,
    pub(super) members: ReadResult<Vec<Member>>,
    /// The leader's view of the servers.
    pub(super) servers: ReadResult<AutopilotHealth>,
    /// The checks and services.
    pub catalog: CatalogHealth,
    /// The services without a usable instance whose calls the rules lead to another one.
    pub(super) served_elsewhere: BTreeSet<String>,
    /// The calls between services; none without a leader that collects them.
    pub(super) traffic: Option<ReadResult<TrafficReport>>,
    /// The datacenters; none if there is only one.
    pub(super) datacenters: Option<ReadResult<Vec<DatacenterReport>>>,
    /// The leader's scheduled snapshots; none without a leader that reports them.
    pub(super) snapshots: Option<ReadResult<SnapshotReport>>,
    /// What xDS clients have rejected; none if the node does not report it.
    pub(super) rejections: Option<ReadResult<RejectionReport>>,
    /// The releases of services; none without a leader that runs them.
    pub(super) releases: Option<ReadResult<Vec<releases::Release>>>,
    /// The move from Consul; none without a leader, or if the node does not report it.
    pub(super) bridge: Option<ReadResult<BridgeReport>>,
    /// The config entries that name protocols; none without a leader.
    pub(super) entries: Vec<ReadResult<Vec<ConfigEntry>>>,
    /// The rules that instances do not enforce; none without a leader that reports them.
    pub(super) enforcement: Option<ReadResult<Vec<Enforcement>>>,
    /// How far the hosts follow their site; none without a leader that reports it.
    pub(super) site: Option<site::SiteFacts>,
    /// The roots of the service mesh.
    pub(super) roots: ReadResult<CaRoots>,
    /// The certificates that the contacted node presents, by address. Only a caller over the
    /// network adds them.
    pub certificates: Vec<(String, Result<Certificate, String>)>,
}

/// The part of `/v1/agent/self` that the judge needs. A node may lack any of it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NodeSettings {
    pub(super) config: NodeNames,
    pub(super) debug_config: Option<DebugConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NodeNames {
    pub(super) node_name: String,
    pub(super) datacenter: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DebugConfig {
    /// Only whether it is set matters.
    pub(super) snapshot_directory: Option<IgnoredAny>,
}

impl NodeSettings {
    pub(super) fn has_snapshot_directory(&self) -> bool {
        let config = self.debug_config.as_ref();
        config.is_some_and(|config| config.snapshot_directory.is_some())
    }
}

/// Reads from a node's API the state of the cluster in which the status report looks for problems.
/// `catalog` is the health of the services, if the caller has already read it from a registry.
///
/// # Errors
/// If the node cannot be reached.
pub async fn gather<S: Source>(api: &S, catalog: Option<CatalogHealth>) -> Result<Facts, S::Error> {
    // This request goes first and alone, so that an unreachable node causes only one error.
    let leader = leader_after_election(api).await?;
    let has_leader = leader.value().is_some_and(|leader| !leader.is_empty());

    // The three groups are read at once.
    let of_node = async {
        tokio::try_join!(
            api.look(Target::new("/v1/agent/self")),
            read_quorum(api),
            api.look(Target::new("/v1/agent/members")),
            api.look_if_known(Target::new("/v1/xds/rejections")),
            datacenters::read(api),
        )
    };
    let catalog = CatalogHealth::given_or_fetched(api, catalog);
    // These are skipped without a leader, because a node waits for seconds before it says so.
    let of_leader = async {
        if !has_leader {
            return Ok((no_leader(), no_leader(), None, None, None, Vec::new(), None));
        }
        tokio::try_join!(
            api.look(Target::new("/v1/operator/autopilot/health")),
            api.look(Target::new("/v1/connect/ca/roots")),
            api.look_if_known(Target::new("/v1/traffic")),
            api.look_if_known(Target::new("/v1/operator/snapshots")),
            api.look_if_known(Target::new("/v1/operator/bridge")),
            settings::read(api),
            api.look_if_known(Target::new("/v1/enforcement")),
        )
    };
    let (of_node, mut catalog, of_leader) = tokio::try_join!(of_node, catalog, of_leader)?;
    let (node, quorum, members, rejections, datacenters) = of_node;
    let (servers, roots, traffic, snapshots, bridge, entries, enforcement) = of_leader;

    // The remaining reads depend on the results of those above.
    let releases = if has_leader {
        releases::read(api, datacenters.as_ref()).await?
    } else {
        None
    };
    let settings: Option<&NodeSettings> = node.value();
    let site = match settings.filter(|_| has_leader) {
        Some(own) => site::read(api, &own.config.datacenter, datacenters.as_ref()).await?,
        None => None,
    };
    let served_elsewhere = catalog.served_elsewhere(api).await?;
    let reported = traffic.as_ref().and_then(ReadResult::value);
    if let Some(reported) = reported {
        catalog.add_troubled(api, reported).await?;
    }

    Ok(Facts {
        now: OffsetDateTime::now_utc().unix_timestamp(),
        node,
        leader,
        quorum,
        members,
        servers,
        catalog,
        served_elsewhere,
        traffic,
        datacenters,
        roots,
        snapshots,
        rejections,
        releases,
        bridge,
        entries,
        enforcement,
        site,
        certificates: Vec::new(),
    })
}

/// Reads the leader's address, after waiting for an election if there is none.
async fn leader_after_election<S: Source>(api: &S) -> Result<ReadResult<String>, S::Error> {
    let begun = Instant::now();
    loop {
        let leader: ReadResult<String> = api.look(Target::new("/v1/status/leader")).await?;
        if !leader.value().is_some_and(String::is_empty) || begun.elapsed() >= ELECTION {
            return Ok(leader);
        }
        tokio::time::sleep(ELECTION_POLL).await;
    }
}

fn no_leader<T>() -> ReadResult<T> {
    ReadResult::Failed("there is no leader".to_owned())
}
