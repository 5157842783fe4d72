//! `intention`: which services may call each other.

use callboard_proto::api::intention::IntentionCheck;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::client::{ClientFlags, PATIENCE, Target, rows};
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::ListFlag;
use crate::input::{file_text, parse_json};
use crate::output::{cells, pairs, print_json, print_line, table, text, write};

/// The exit code of `check` if the call is denied.
const DENIED: u8 = 2;

/// Manage intentions, which decide which services may call each other
#[derive(Debug, Args)]
pub(crate) struct Intention {
    #[command(subcommand)]
    command: IntentionCommand,
}

#[derive(Debug, Subcommand)]
enum IntentionCommand {
    /// Allow or deny calls from one service to another
    Create(Create),
    /// Check whether a service may call another; exits with 2 if not
    Check(Pair),
    /// Show an intention
    Get(Pair),
    /// Delete an intention
    Delete(Pair),
    /// List all intentions by precedence
    List(List),
    /// List the intentions of a service
    Match(Match),
}

#[derive(Debug, Args)]
struct Create {
    /// Allow the calls (default)
    #[arg(long)]
    allow: bool,
    /// Deny the calls
    #[arg(long)]
    deny: bool,
    /// Replace an existing intention
    #[arg(long)]
    replace: bool,
    /// Read complete intentions from files, JSON
    #[arg(long)]
    file: bool,
    /// Metadata, for example owner=team-a; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
    /// SOURCE and DESTINATION, or files with -file
    #[arg(required = true)]
    words: Vec<String>,
}

#[derive(Debug, Args)]
struct Pair {
    #[command(flatten)]
    client: ClientFlags,
    /// Name of the calling service
    source: String,
    /// Name of the called service
    destination: String,
}

#[derive(Debug, Args)]
struct List {
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Match {
    /// List intentions with this source
    #[arg(long)]
    source: bool,
    /// List intentions with this destination (default)
    #[arg(long, conflicts_with = "source")]
    destination: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Name of the service
    service: String,
}

/// Runs a subcommand of `intention`.
pub(crate) async fn run(intention: Intention) -> CommandResult {
    match intention.command {
        IntentionCommand::Create(create) => put(create).await,
        IntentionCommand::Check(pair) => check(pair).await,
        IntentionCommand::Get(pair) => get(pair).await,
        IntentionCommand::Delete(pair) => {
            pair.client
                .api()?
                .delete(
                    "Error deleting the intention",
                    exact(&pair.source, &pair.destination),
                )
                .await?;
            print_line("Intention deleted.")?;
            Ok(0)
        }
        IntentionCommand::List(list) => show(list).await,
        IntentionCommand::Match(about) => matching(about).await,
    }
}

/// The request for the intention between exactly these services.
pub(crate) fn exact(source: &str, destination: &str) -> Target {
    Target::new("/v1/connect/intentions/exact")
        .parameter("source", source)
        .parameter("destination", destination)
}

/// An intention as one line.
pub(crate) fn line(row: &Value) -> String {
    let action = match text(row, "Action") {
        action if action.is_empty() => {
            format!("{} permissions", rows(row["Permissions"].clone()).len())
        }
        action => action,
    };
    format!(
        "{} => {} ({action})",
        text(row, "SourceName"),
        text(row, "DestinationName")
    )
}

async fn put(create: Create) -> CommandResult {
    if create.allow && create.deny {
        return Err(Failure::usage(
            "Only one of -allow, -deny, or -file may be specified.",
        ));
    }
    let mut wanted: Vec<Value> = Vec::new();
    if create.file {
        for path in &create.words {
            wanted.push(parse_json(&format!("reading {path}"), &file_text(path)?)?);
        }
    } else {
        let [source, destination] = create.words.as_slice() else {
            return Err(Failure::usage(
                "Must specify two arguments: source and destination",
            ));
        };
        let mut meta = json!({});
        for pair in &create.meta {
            let (key, value) = pair.split_once('=').ok_or_else(|| {
                Failure::usage(format!("-meta {pair:?} is invalid; accepted: KEY=VALUE"))
            })?;
            meta[key] = json!(value);
        }
        let action = if create.deny { "deny" } else { "allow" };
        wanted.push(
            json!({"SourceName": source, "DestinationName": destination, "SourceType": "consul",
            "Action": action, "Meta": meta}),
        );
    }
    let api = create.client.api()?;
    for row in &wanted {
        let source = text(row, "SourceName");
        let destination = text(row, "DestinationName");
        let doing = format!("Error creating intention {:?}", line(row));
        if !create.replace {
            let found: Option<Value> = api.json_if(&doing, exact(&source, &destination)).await?;
            if found.is_some() {
                let there = format!("{doing}: it already exists");
                return Err(Failure::new(Kind::Conflict, there).hint("use -replace to replace it"));
            }
        }
        api.put_json(&doing, exact(&source, &destination), row)
            .await?;
        print_line(format!("Created: {}", line(row)))?;
    }
    Ok(0)
}

async fn check(pair: Pair) -> CommandResult {
    let target = Target::new("/v1/connect/intentions/check")
        .parameter("source", &pair.source)
        .parameter("destination", &pair.destination);
    let IntentionCheck { allowed } = pair
        .client
        .api()?
        .json("Error checking the connection", target)
        .await?;
    print_line(if allowed { "Allowed" } else { "Denied" })?;
    Ok(if allowed { 0 } else { DENIED })
}

async fn get(pair: Pair) -> CommandResult {
    let found: Value = pair
        .client
        .api()?
        .json(
            "Error reading the intention",
            exact(&pair.source, &pair.destination),
        )
        .await?;
    let mut lines = Vec::new();
    for (title, member) in [
        ("Source:", "SourceName"),
        ("Destination:", "DestinationName"),
        ("Action:", "Action"),
        ("ID:", "ID"),
        ("Description:", "Description"),
        ("Precedence:", "Precedence"),
        ("Created At:", "CreatedAt"),
    ] {
        let value = text(&found, member);
        if !value.is_empty() {
            lines.push(cells([title.to_owned(), value]));
        }
    }
    let meta = pairs(&found["Meta"]);
    if !meta.is_empty() {
        lines.push(cells(["Meta:".to_owned(), meta]));
    }
    write(table(&lines).as_bytes())?;
    if found["Permissions"].is_array() {
        print_json(&found["Permissions"])?;
    }
    Ok(0)
}

async fn show(list: List) -> CommandResult {
    let found = rows(
        list.client
            .api()?
            .json(
                "Error listing intentions",
                Target::new("/v1/connect/intentions"),
            )
            .await?,
    );
    if list.shape.is_data() {
        let name = |row: &Value| {
            format!(
                "{} {}",
                text(row, "SourceName"),
                text(row, "DestinationName")
            )
        };
        list.shape.print(&found, found.iter().map(name))?;
        return Ok(0);
    }
    if found.is_empty() {
        print_line("There are no intentions.")?;
        return Ok(0);
    }
    let members = [
        "ID",
        "SourceName",
        "Action",
        "DestinationName",
        "Precedence",
    ];
    let mut lines = vec![cells([
        "ID",
        "Source",
        "Action",
        "Destination",
        "Precedence",
    ])];
    lines.extend(
        found
            .iter()
            .map(|row| cells(members.map(|member| text(row, member)))),
    );
    write(table(&lines).as_bytes())?;
    Ok(0)
}

async fn matching(about: Match) -> CommandResult {
    let by = if about.source {
        "source"
    } else {
        "destination"
    };
    let target = Target::new("/v1/connect/intentions/match")
        .parameter("by", by)
        .parameter("name", &about.service);
    let api = about.client.api()?;
    let answer = api.ask(http::Method::GET, target, "", PATIENCE).await?;
    let doing = "Error matching the connection";
    let found: Value = crate::client::decode(doing, &crate::client::success(doing, answer)?)?;
    for row in found
        .as_object()
        .into_iter()
        .flat_map(|lists| lists.values())
        .flat_map(|list| rows(list.clone()))
    {
        print_line(line(&row))?;
    }
    Ok(0)
}
