//! `operator`: Raft servers, autopilot, datacenters and usage.

use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use crate::client::{Api, ClientFlags, PATIENCE, Target, decode, rows, success};
use crate::datacenter::{self, Datacenter};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::{ListFlag, ShapeFlag};
use crate::output::{cells, print_line, table, text, write};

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
        OperatorCommand::Raft(Raft {
            command: RaftCommand::ListPeers(flags),
        }) => list_peers(flags).await,
        OperatorCommand::Raft(Raft {
            command: RaftCommand::RemovePeer(flags),
        }) => remove_peer(flags).await,
        OperatorCommand::Raft(Raft {
            command: RaftCommand::TransferLeader(flags),
        }) => transfer(flags).await,
        OperatorCommand::Autopilot(Autopilot {
            command: AutopilotCommand::GetConfig(flags),
        }) => {
            show(
                flags,
                "Error querying Autopilot configuration",
                "/v1/operator/autopilot/configuration",
            )
            .await
        }
        OperatorCommand::Autopilot(Autopilot {
            command: AutopilotCommand::SetConfig(flags),
        }) => set_config(*flags).await,
        OperatorCommand::Autopilot(Autopilot {
            command: AutopilotCommand::State(flags),
        }) => {
            show(
                flags,
                "Error querying Autopilot state",
                "/v1/operator/autopilot/state",
            )
            .await
        }
        OperatorCommand::Datacenter(command) => datacenter::run(command).await,
        OperatorCommand::Usage(Usage {
            command: UsageCommand::Instances(flags),
        }) => usage(flags).await,
    }
}

async fn list_peers(flags: Peers) -> CommandResult {
    let detailed = flags.detailed || flags.shape.is_wide();
    let doing = "Error getting peers";
    let found: Value = flags
        .client
        .api()?
        .json(doing, Target::new("/v1/operator/raft/configuration"))
        .await?;
    let servers = rows(found["Servers"].clone());
    if flags.shape.is_data() {
        flags
            .shape
            .print(&found, servers.iter().map(|server| text(server, "Node")))?;
        return Ok(0);
    }
    let leads = servers
        .iter()
        .find(|server| server["Leader"] == true)
        .and_then(|server| server["LastIndex"].as_u64());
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
    let mut details = Details::default();
    if detailed {
        head.extend(cells(["Release", "Last Contact", "Healthy"]));
        details = Details::read(&flags).await?;
    }
    let line = |server: &Value| {
        let leader = server["Leader"] == true;
        let behind = match (leads, server["LastIndex"].as_u64()) {
            (_, _) if leader => "-".to_owned(),
            (Some(leads), Some(at)) => format!("{} commits", leads.saturating_sub(at)),
            _ => "unknown".to_owned(),
        };
        let state = if leader { "leader" } else { "follower" };
        let [node, id, address, voter, protocol, index] = [
            "Node",
            "ID",
            "Address",
            "Voter",
            "ProtocolVersion",
            "LastIndex",
        ]
        .map(|member| text(server, member));
        let more = if detailed {
            details.of(&node, &id)
        } else {
            Vec::new()
        };
        [
            vec![
                node,
                id,
                address,
                state.to_owned(),
                voter,
                protocol,
                index,
                behind,
            ],
            more,
        ]
        .concat()
    };
    write(table(&[vec![head], servers.iter().map(line).collect()].concat()).as_bytes())?;
    Ok(0)
}

/// The additional columns of `list-peers -detailed`.
#[derive(Default)]
struct Details {
    members: Vec<Value>,
    health: Vec<Value>,
}

impl Details {
    async fn read(flags: &Peers) -> Result<Details, Failure> {
        let api = flags.client.api()?;
        let members = rows(
            api.json("Error retrieving members", Target::new("/v1/agent/members"))
                .await?,
        );
        let state: Value = api
            .json(
                "Error querying Autopilot state",
                Target::new("/v1/operator/autopilot/state"),
            )
            .await?;
        let health = state["Servers"]
            .as_object()
            .map(|servers| servers.values().cloned().collect())
            .unwrap_or_default();
        Ok(Details { members, health })
    }

    fn of(&self, name: &str, id: &str) -> Vec<String> {
        let find = |rows: &[Value], key: &str, value: &str| {
            rows.iter().find(|row| text(row, key) == value).cloned()
        };
        let member = find(&self.members, "Name", name).unwrap_or_default();
        let health = find(&self.health, "ID", id).unwrap_or_default();
        let cells = [
            text(&member["Tags"], "release"),
            text(&health, "LastContact"),
            text(&health, "Healthy"),
        ];
        cells
            .map(|cell| {
                if cell.is_empty() {
                    "unknown".to_owned()
                } else {
                    cell
                }
            })
            .to_vec()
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

/// Changes the given settings, unless the configuration was changed in the meantime.
async fn set_config(flags: SetConfig) -> CommandResult {
    let api = flags.client.api()?;
    let path = "/v1/operator/autopilot/configuration";
    let mut config: Value = api
        .json("Error querying Autopilot configuration", Target::new(path))
        .await?;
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
    let index = text(&config, "ModifyIndex");
    for (member, value) in changes {
        if let Some(value) = value {
            config[member] = value;
        }
    }
    write_config(&api, path, &index, &config).await?;
    print_line("Configuration updated!")?;
    Ok(0)
}

async fn write_config(api: &Api, path: &str, index: &str, config: &Value) -> Result<(), Failure> {
    let doing = "Error updating Autopilot configuration";
    let answer = api
        .ask(
            Method::PUT,
            Target::new(path).maybe("cas", Some(index)),
            config.to_string(),
            PATIENCE,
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

async fn usage(flags: Listed) -> CommandResult {
    let doing = "Error fetching usage";
    let found: Value = flags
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
    for (datacenter, counts) in found["Usage"].as_object().into_iter().flatten() {
        let counts = [
            "Nodes",
            "Services",
            "ServiceInstances",
            "BillableServiceInstances",
        ]
        .map(|name| text(counts, name));
        lines.push([vec![datacenter.clone()], counts.to_vec()].concat());
    }
    write(table(&lines).as_bytes())?;
    Ok(0)
}
