//! `operator`: Raft servers, autopilot, datacenters and usage.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{Api, ClientFlags, TIMEOUT, Target, decode, success};
use crate::datacenter::{self, Datacenter};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ListFlag, ShapeFlag};
use crate::output::{cells, or_empty, print_line, table, text, write};
use crate::responses::{Member, RaftConfiguration, RaftServer, WithJson, or_default};

const CONFIG: &str = "/v1/operator/autopilot/configuration";
const READING_CONFIG: &str = "Error querying Autopilot configuration";
const STATE: &str = "/v1/operator/autopilot/state";
const READING_STATE: &str = "Error querying Autopilot state";

/// Manage the servers
#[derive(Debug, Args)]
pub(crate) struct Operator {
    #[command(subcommand)]
    command: OperatorCommand,
}

#[derive(Debug, Subcommand)]
enum OperatorCommand {
    /// Manage the servers of the Raft cluster
    Raft(Raft),
    /// Manage autopilot, which adds and removes servers automatically
    Autopilot(Autopilot),
    /// Show the links between datacenters, and choose the primary
    Datacenter(Datacenter),
    /// Show usage counts of the registry
    Usage(Usage),
}

#[derive(Debug, Args)]
struct Raft {
    #[command(subcommand)]
    command: RaftCommand,
}

#[derive(Debug, Subcommand)]
enum RaftCommand {
    /// List the servers
    ListPeers(Peers),
    /// Remove a failed server
    RemovePeer(RemovePeer),
    /// Transfer leadership to another server
    TransferLeader(TransferLeader),
}

#[derive(Debug, Args)]
struct Listed {
    #[command(flatten)]
    shape: ShapeFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Peers {
    /// Add the release, the last contact and the health of each server
    #[arg(long)]
    detailed: bool,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct RemovePeer {
    /// Address of the server, HOST:PORT
    #[arg(long)]
    address: Option<String>,
    /// Id of the server
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct TransferLeader {
    /// Id of the new leader [default: any voter]
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Autopilot {
    #[command(subcommand)]
    command: AutopilotCommand,
}

#[derive(Debug, Subcommand)]
enum AutopilotCommand {
    /// Show the configuration
    GetConfig(Listed),
    /// Change the configuration
    SetConfig(Box<SetConfig>),
    /// Show the state of each server
    State(Listed),
}

#[derive(Debug, Args)]
struct SetConfig {
    /// Remove failed servers when a new one joins
    #[arg(long, value_name = "BOOL")]
    cleanup_dead_servers: Option<bool>,
    /// Maximum time without contact to the leader for a healthy server, for example 200ms
    #[arg(long, value_name = "TIME")]
    last_contact_threshold: Option<String>,
    /// Maximum number of missing log entries for a healthy server
    #[arg(long, value_name = "ENTRIES")]
    max_trailing_logs: Option<u64>,
    /// Never remove servers below this number
    #[arg(long, value_name = "SERVERS")]
    min_quorum: Option<u64>,
    /// Time that a new server must be healthy before it can vote, for example 10s
    #[arg(long, value_name = "TIME")]
    server_stabilization_time: Option<String>,
    /// Node metadata key with the redundancy zone
    #[arg(long, value_name = "KEY")]
    redundancy_zone_tag: Option<String>,
    /// Disable the migration to newer versions
    #[arg(long, value_name = "BOOL")]
    disable_upgrade_migration: Option<bool>,
    /// Node metadata key with the version
    #[arg(long, value_name = "KEY")]
    upgrade_version_tag: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Usage {
    #[command(subcommand)]
    command: UsageCommand,
}

#[derive(Debug, Subcommand)]
enum UsageCommand {
    /// Count nodes, services and instances
    Instances(Listed),
}

/// Runs a subcommand of `operator`.
pub(crate) async fn run(operator: Operator) -> CommandResult {
    match operator.command {
        OperatorCommand::Raft(raft) => match raft.command {
            RaftCommand::ListPeers(flags) => list_peers(flags).await,
            RaftCommand::RemovePeer(flags) => remove_peer(flags).await,
            RaftCommand::TransferLeader(flags) => transfer(flags).await,
        },
        OperatorCommand::Autopilot(autopilot) => match autopilot.command {
            AutopilotCommand::GetConfig(flags) => show(flags, READING_CONFIG, CONFIG).await,
            AutopilotCommand::SetConfig(flags) => set_config(*flags).await,
            AutopilotCommand::State(flags) => show(flags, READING_STATE, STATE).await,
        },
        OperatorCommand::Datacenter(command) => datacenter::run(command).await,
        OperatorCommand::Usage(Usage {
            command: UsageCommand::Instances(flags),
        }) => usage(flags).await,
    }
}

/// Lists the Raft servers, each with the number of commits by which it trails the leader.
async fn list_peers(flags: Peers) -> CommandResult {
    let api = flags.client.api()?;
    let target = Target::new("/v1/operator/raft/configuration");
    let found: WithJson<RaftConfiguration> = api.json("Error getting peers", target).await?;
    let servers = &found.servers;
    if flags.shape.is_data() {
        flags
            .shape
            .print(&found, servers.iter().map(|server| &server.node))?;
        return Ok(0);
    }

    let leader = servers.iter().find(|server| server.leader);
    let leader_index = leader.and_then(|leader| leader.last_index);
    let mut head = cells([
        "Node",
        "ID",
        "Address",
        "State",
        "Voter",
        "RaftProtocol",
        "Commit Index",
        "Trails Leader By",
    ]);
    let mut lines: Vec<_> = servers
        .iter()
        .map(|server| peer_line(server, leader_index))
        .collect();

    if flags.detailed || flags.shape.is_wide() {
        head.extend(cells(["Release", "Last Contact", "Healthy"]));
        let details = Details::read(&api).await?;
        for (line, server) in lines.iter_mut().zip(servers) {
            line.extend(details.of(server));
        }
    }
    lines.insert(0, head);
    write(table(&lines).as_bytes())?;
    Ok(0)
}

fn peer_line(server: &RaftServer, leader_index: Option<u64>) -> Vec<String> {
    let state = if server.leader { "leader" } else { "follower" };
    let behind = match (leader_index, server.last_index) {
        _ if server.leader => "-".to_owned(),
        (Some(leader), Some(own)) => format!("{} commits", leader.saturating_sub(own)),
        _ => "unknown".to_owned(),
    };
    cells([
        &server.node,
        &server.id,
        &server.address,
        state,
        &server.voter.to_string(),
        &server.protocol_version,
        &or_empty(server.last_index),
        &behind,
    ])
}

/// The additional columns of `list-peers -detailed`.
struct Details {
    members: Vec<Member>,
    health: Vec<ServerHealth>,
}

#[derive(Deserialize)]
struct AutopilotState {
    #[serde(rename = "Servers", default, deserialize_with = "or_default")]
    servers: BTreeMap<String, ServerHealth>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServerHealth {
    #[serde(rename = "ID")]
    id: String,
    last_contact: Option<String>,
    healthy: Option<bool>,
}

impl Details {
    async fn read(api: &Api) -> Result<Details, Failure> {
        let target = Target::new("/v1/agent/members");
        let members = api.list("Error retrieving members", target).await?;
        let state: AutopilotState = api.json(READING_STATE, Target::new(STATE)).await?;
        Ok(Details {
            members,
            health: state.servers.into_values().collect(),
        })
    }

    fn of(&self, server: &RaftServer) -> [String; 3] {
        let member = self.members.iter().find(|row| row.name == server.node);
        let health = self.health.iter().find(|row| row.id == server.id);
        let cells = [
            or_empty(member.map(|member| member.tag("release"))),
            or_empty(health.and_then(|health| health.last_contact.as_ref())),
            or_empty(health.and_then(|health| health.healthy)),
        ];
        cells.map(|cell| {
            if cell.is_empty() {
                "unknown".to_owned()
            } else {
                cell
            }
        })
    }
}

async fn remove_peer(flags: RemovePeer) -> CommandResult {
    let given = |value: &Option<String>| value.clone().filter(|text| !text.is_empty());
    let (name, value) = match (given(&flags.address), given(&flags.id)) {
        (Some(address), None) => ("address", address),
        (None, Some(id)) => ("id", id),
        (Some(_), Some(_)) => return Err(Failure::usage("set either -address or -id, not both")),
        (None, None) => {
            return Err(Failure::usage(
                "an address or id is required for the peer to remove",
            ));
        }
    };
    let target = Target::new("/v1/operator/raft/peer").parameter(name, &value);
    flags
        .client
        .api()?
        .delete("Error removing peer", target)
        .await?;
    print_line(format!("Removed peer with {name} {value:?}"))?;
    Ok(0)
}

async fn transfer(flags: TransferLeader) -> CommandResult {
    let target = Target::new("/v1/operator/raft/transfer-leader").maybe("id", flags.id.as_deref());
    flags
        .client
        .api()?
        .send("Error transferring leadership", Method::POST, target, "")
        .await?;
    print_line("Success")?;
    Ok(0)
}

/// Prints an object, one line per field.
async fn show(flags: Listed, doing: &str, path: &str) -> CommandResult {
    let found: Value = flags.client.api()?.json(doing, Target::new(path)).await?;
    if flags.shape.is_data() {
        flags.shape.print(&found)?;
        return Ok(0);
    }
    lines(&found, 0)?;
    Ok(0)
}

/// Prints the fields of any JSON object, and those of inner objects further indented.
fn lines(object: &Value, depth: usize) -> Result<(), Failure> {
    let indent = " ".repeat(depth * 3);
    for (name, value) in object.as_object().into_iter().flatten() {
        match value {
            Value::Object(inner) if !inner.is_empty() => {
                print_line(format!("{indent}{name}:"))?;
                lines(value, depth + 1)?;
            }
            Value::Array(list) => {
                print_line(format!("{indent}{name}:"))?;
                for item in list {
                    print_line(format!(
                        "{indent}   {}",
                        item.as_str()
                            .map_or_else(|| item.to_string(), str::to_owned)
                    ))?;
                }
            }
            Value::Object(_) | Value::Null => {}
            _ => print_line(format!("{indent}{name} = {}", text(object, name)))?,
        }
    }
    Ok(())
}

/// Changes the autopilot settings that the flags give, unless the configuration was changed in the
/// meantime.
async fn set_config(flags: SetConfig) -> CommandResult {
    let api = flags.client.api()?;
    // The configuration stays JSON, so that fields that this binary does not know are written back.
    let mut config: Value = api.json(READING_CONFIG, Target::new(CONFIG)).await?;

    let changes = [
        (
            "CleanupDeadServers",
            flags.cleanup_dead_servers.map(|on| json!(on)),
        ),
        (
            "LastContactThreshold",
            flags.last_contact_threshold.map(|time| json!(time)),
        ),
        (
            "MaxTrailingLogs",
            flags.max_trailing_logs.map(|max| json!(max)),
        ),
        ("MinQuorum", flags.min_quorum.map(|min| json!(min))),
        (
            "ServerStabilizationTime",
            flags.server_stabilization_time.map(|time| json!(time)),
        ),
        (
            "RedundancyZoneTag",
            flags.redundancy_zone_tag.map(|tag| json!(tag)),
        ),
        (
            "DisableUpgradeMigration",
            flags.disable_upgrade_migration.map(|on| json!(on)),
        ),
        (
            "UpgradeVersionTag",
            flags.upgrade_version_tag.map(|tag| json!(tag)),
        ),
    ];

    // The index of the read makes the write conditional.
    let index = text(&config, "ModifyIndex");
    for (member, value) in changes {
        if let Some(value) = value {
            config[member] = value;
        }
    }
    write_config(&api, &index, &config).await?;
    print_line("Configuration updated!")?;
    Ok(0)
}

async fn write_config(api: &Api, index: &str, config: &Value) -> Result<(), Failure> {
    let doing = "Error updating Autopilot configuration";
    let answer = api
        .ask(
            Method::PUT,
            Target::new(CONFIG).maybe("cas", Some(index)),
            config.to_string(),
            TIMEOUT,
        )
        .await?;
    match decode(doing, &success(doing, answer)?)? {
        Value::Bool(true) => Ok(()),
        _ => Err(Failure::new(
            Kind::Conflict,
            "Configuration could not be atomically updated, please try again",
        )),
    }
}

#[derive(Deserialize)]
struct UsageReport {
    #[serde(rename = "Usage", default, deserialize_with = "or_default")]
    by_datacenter: BTreeMap<String, UsageCounts>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UsageCounts {
    nodes: Option<u64>,
    services: Option<u64>,
    service_instances: Option<u64>,
    billable_service_instances: Option<u64>,
}

async fn usage(flags: Listed) -> CommandResult {
    let doing = "Error fetching usage";
    let found: WithJson<UsageReport> = flags
        .client
        .api()?
        .json(doing, Target::new("/v1/operator/usage"))
        .await?;
    if flags.shape.is_data() {
        flags.shape.print(&found)?;
        return Ok(0);
    }

    let mut lines = vec![cells([
        "Datacenter",
        "Nodes",
        "Services",
        "Service Instances",
        "Billable Service Instances",
    ])];
    for (datacenter, counts) in &found.by_datacenter {
        let counts = [
            counts.nodes,
            counts.services,
            counts.service_instances,
            counts.billable_service_instances,
        ];
        lines.push([vec![datacenter.clone()], counts.map(or_empty).to_vec()].concat());
    }
    write(table(&lines).as_bytes())?;
    Ok(0)
}
