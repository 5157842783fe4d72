//! `session`: sessions, which hold locks.

use callboard_proto::api::session::{Session, SessionCreated};
use clap::{Args, Subcommand};
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use crate::client::{ClientFlags, TIMEOUT, Target, decode, success};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::ListFlag;
use crate::output::{cells, print_line, table, write};
use crate::responses::WithJson;

/// Create, renew and delete sessions
#[derive(Debug, Args)]
pub(crate) struct Sessions {
    #[command(subcommand)]
    command: SessionCommand,
}

#[derive(Debug, Subcommand)]
enum SessionCommand {
    /// List sessions
    List(List),
    /// Create a session and print its id
    Create(Box<Create>),
    /// Renew a session
    Renew(One),
    /// Delete a session and release its locks
    Destroy(One),
}

#[derive(Debug, Args)]
struct List {
    /// List only sessions of this node
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Create {
    /// Name of the session
    #[arg(long)]
    name: Option<String>,
    /// Node of the session [default: the agent's node]
    #[arg(long)]
    node: Option<String>,
    /// Time to live without a renewal, 10s to 24h [default: unlimited]
    #[arg(long)]
    ttl: Option<String>,
    /// Time until the keys of a lost session can be locked again, at most 60s [default: 15s]
    #[arg(long, value_name = "TIME")]
    lock_delay: Option<String>,
    /// What happens to the session's keys: release or delete
    #[arg(long)]
    behavior: Option<String>,
    /// Health check that the session depends on; may be repeated [default: serfHealth]
    #[arg(long, value_name = "ID")]
    check: Vec<String>,
    /// Depend on no health check
    #[arg(long, conflicts_with = "check")]
    no_checks: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct One {
    #[command(flatten)]
    client: ClientFlags,
    /// Id of the session
    id: String,
}

/// Runs a subcommand of `session`.
pub(crate) async fn run(sessions: Sessions) -> CommandResult {
    match sessions.command {
        SessionCommand::List(list) => show(list).await,
        SessionCommand::Create(create) => open(*create).await,
        SessionCommand::Renew(one) => renew(one).await,
        SessionCommand::Destroy(one) => {
            one.client
                .api()?
                .put(
                    "Error ending session",
                    Target::of("/v1/session/destroy/", &one.id),
                    "",
                )
                .await?;
            print_line(format!("Destroyed session: {}", one.id))?;
            Ok(0)
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SessionRow {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    node: String,
    #[serde(rename = "TTL")]
    ttl: String,
    behavior: String,
}

async fn show(list: List) -> CommandResult {
    let target = match &list.node {
        Some(node) => Target::of("/v1/session/node/", node),
        None => Target::new("/v1/session/list"),
    };
    let api = list.client.api()?;
    let found: Vec<WithJson<SessionRow>> = api.list("Error listing sessions", target).await?;
    if list.shape.is_data() {
        list.shape.print(&found, found.iter().map(|row| &row.id))?;
        return Ok(0);
    }

    let mut lines = vec![cells(["ID", "Name", "Node", "TTL", "Behavior"])];
    for row in &found {
        lines.push(cells([
            &row.id,
            &row.name,
            &row.node,
            &row.ttl,
            &row.behavior,
        ]));
    }
    write(table(&lines).as_bytes())?;
    Ok(0)
}

async fn open(create: Create) -> CommandResult {
    let mut body = json!({});
    let given = [
        ("Name", create.name),
        ("Node", create.node),
        ("TTL", create.ttl),
        ("LockDelay", create.lock_delay),
        ("Behavior", create.behavior),
    ];
    for (member, value) in given {
        if let Some(value) = value {
            body[member] = json!(value);
        }
    }
    // An empty list differs from a missing one, which means `serfHealth`.
    if create.no_checks || !create.check.is_empty() {
        body["NodeChecks"] = json!(create.check);
    }

    let doing = "Error opening session";
    let answer = create
        .client
        .api()?
        .put_json(doing, Target::new("/v1/session/create"), &body)
        .await?;
    let session: SessionCreated = decode(doing, &answer)?;
    print_line(session.id)?;
    Ok(0)
}

async fn renew(one: One) -> CommandResult {
    let target = Target::of("/v1/session/renew/", &one.id);
    let answer = one
        .client
        .api()?
        .ask(http::Method::PUT, target, "", TIMEOUT)
        .await?;
    if answer.status == StatusCode::NOT_FOUND {
        return Err(Failure::new(
            Kind::NotFound,
            format!("Error! No session exists with id: {}", one.id),
        ));
    }
    let doing = "Error renewing session";
    let sessions: Vec<Session> = decode(doing, &success(doing, answer)?)?;
    let ttl = sessions
        .first()
        .map(|session| session.ttl.as_str())
        .unwrap_or_default();
    print_line(format!("Renewed session: {} for {ttl}", one.id))?;
    Ok(0)
}
