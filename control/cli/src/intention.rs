//! `intention`: which services may call each other.

use std::collections::BTreeMap;

use callboard_proto::api::intention::IntentionCheck;
use callboard_proto::config_entry::EntryKind;
use callboard_proto::intention::ANY;
use clap::{Args, Subcommand};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{ClientFlags, Target};
use crate::enforcement;
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::ListFlag;
use crate::input::{file_text, parse_json};
use crate::output::{cells, joined_pairs, or_empty, print_json, print_line, table, text, write};
use crate::responses::{WithJson, or_default};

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
    /// Replace an existing intention; with -meta, only one that has an ID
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

/// An intention in a response.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct IntentionRow {
    #[serde(rename = "ID")]
    id: String,
    source_name: String,
    destination_name: String,
    /// Empty if the intention has permissions instead.
    action: String,
    permissions: Option<Vec<Value>>,
    description: String,
    precedence: Option<i64>,
    created_at: Option<String>,
    #[serde(deserialize_with = "or_default")]
    meta: BTreeMap<String, String>,
}

impl IntentionRow {
    /// Describes the body of a write. Its faults are left for the server to report.
    pub(crate) fn of_request(body: &Value) -> IntentionRow {
        IntentionRow {
            source_name: text(body, "SourceName"),
            destination_name: text(body, "DestinationName"),
            action: text(body, "Action"),
            permissions: body["Permissions"].as_array().cloned(),
            ..IntentionRow::default()
        }
    }

    /// The intention as one line.
    pub(crate) fn line(&self) -> String {
        let action = match self.action.as_str() {
            "" => format!("{} permissions", self.permissions.iter().flatten().count()),
            action => action.to_owned(),
        };
        format!(
            "{} => {} ({action})",
            self.source_name, self.destination_name
        )
    }
}

impl Create {
    /// The bodies of the intentions to write: those of the files, or the one of the arguments.
    fn bodies(&self) -> Result<Vec<Value>, Failure> {
        if self.allow && self.deny {
            return Err(Failure::usage(
                "Only one of -allow, -deny, or -file may be specified.",
            ));
        }
        if self.file {
            let read = |path: &String| parse_json(&format!("reading {path}"), &file_text(path)?);
            return self.words.iter().map(read).collect();
        }

        let [source, destination] = self.words.as_slice() else {
            return Err(Failure::usage(
                "Must specify two arguments: source and destination",
            ));
        };
        let mut meta = json!({});
        for pair in &self.meta {
            let (key, value) = pair.split_once('=').ok_or_else(|| {
                Failure::usage(format!("-meta {pair:?} is invalid; accepted: KEY=VALUE"))
            })?;
            meta[key] = json!(value);
        }

        Ok(vec![json!({
            "SourceName": source,
            "DestinationName": destination,
            "SourceType": "consul",
            "Action": if self.deny { "deny" } else { "allow" },
            "Meta": meta,
        })])
    }
}

/// Runs `intention create`: writes each intention of the arguments or files. An existing one is an
/// error unless `-replace` is set.
async fn put(create: Create) -> CommandResult {
    let bodies = create.bodies()?;
    let api = create.client.api()?;
    for body in &bodies {
        let row = IntentionRow::of_request(body);
        let target = exact(&row.source_name, &row.destination_name);
        let doing = format!("Error creating intention {:?}", row.line());

        // The write would replace an existing intention, so without `-replace` it is looked up
        // first. A write with metadata needs the look-up too, for the ID.
        let has_meta = body["Meta"]
            .as_object()
            .is_some_and(|meta| !meta.is_empty());
        let must_look = !create.replace || has_meta;
        let existing: Option<IntentionRow> = if must_look {
            api.json_if(&doing, target.clone()).await?
        } else {
            None
        };
        if existing.is_some() && !create.replace {
            let text = format!("{doing}: it already exists");
            return Err(Failure::new(Kind::Conflict, text).hint("use -replace to replace it"));
        }

        // Only an intention with an ID has metadata of its own, and only a POST gives it an ID.
        let (method, target) = match existing {
            _ if !has_meta => (Method::PUT, target),
            None => (Method::POST, Target::new("/v1/connect/intentions")),
            // Deleting and creating it again would give it an ID, but calls in between would be
            // decided without it.
            Some(known) if known.id.is_empty() => {
                let text = format!("{doing}: the existing one has no ID, which metadata needs");
                let hint = "leave out the metadata, or delete the intention first";
                return Err(Failure::new(Kind::Failed, text).hint(hint));
            }
            Some(known) => (
                Method::PUT,
                Target::of("/v1/connect/intentions/", &known.id),
            ),
        };
        api.send(&doing, method, target, body.to_string()).await?;
        print_line(format!("Created: {}", row.line()))?;
        if row.action != "allow" {
            let kind = EntryKind::ServiceIntentions.as_str();
            enforcement::warn(&api, kind, &row.destination_name).await;
        }
    }
    Ok(0)
}

async fn check(pair: Pair) -> CommandResult {
    let target = Target::new("/v1/connect/intentions/check")
        .parameter("source", &pair.source)
        .parameter("destination", &pair.destination);
    let api = pair.client.api()?;
    let IntentionCheck { allowed } = api.json("Error checking the connection", target).await?;
    if allowed {
        print_line("Allowed")?;
        return Ok(0);
    }

    let rows = enforcement::read(&api, &pair.destination).await?;
    let Some((row, opening)) = rows.iter().find_map(|row| Some((row, row.opening()?))) else {
        print_line("Denied")?;
        return Ok(DENIED);
    };

    // Callers obey an intention, but leave the default policy to the mesh.
    let names_source = |caller: &String| caller == ANY || caller.eq_ignore_ascii_case(&pair.source);
    if !row.restricted_callers.iter().any(names_source) {
        let text =
            format!("the call gets through: only the default policy forbids it, and {opening}");
        let hint = "run the service with --mesh in strict mode, or create an intention with -deny";
        return Err(Failure::new(Kind::Failed, text).hint(hint));
    }
    print_line(format!(
        "Denied only for callers with the SDK or a sidecar, because {opening}"
    ))?;
    Ok(DENIED)
}

async fn get(pair: Pair) -> CommandResult {
    let api = pair.client.api()?;
    let target = exact(&pair.source, &pair.destination);
    let row: IntentionRow = api.json("Error reading the intention", target).await?;

    let fields = [
        ("Source:", row.source_name),
        ("Destination:", row.destination_name),
        ("Action:", row.action),
        ("ID:", row.id),
        ("Description:", row.description),
        ("Precedence:", or_empty(row.precedence)),
        ("Created At:", or_empty(row.created_at)),
        ("Meta:", joined_pairs(&row.meta)),
    ];
    let lines: Vec<_> = fields
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(title, value)| [title.to_owned(), value])
        .collect();
    write(table(&lines).as_bytes())?;

    if let Some(permissions) = &row.permissions {
        print_json(permissions)?;
    }
    Ok(0)
}

/// Runs `intention list`: prints all intentions.
async fn show(list: List) -> CommandResult {
    let api = list.client.api()?;
    let target = Target::new("/v1/connect/intentions");
    let found: Vec<WithJson<IntentionRow>> = api.list("Error listing intentions", target).await?;

    if list.shape.is_data() {
        let names = found
            .iter()
            .map(|row| format!("{} {}", row.source_name, row.destination_name));
        list.shape.print(&found, names)?;
        return Ok(0);
    }
    if found.is_empty() {
        print_line("There are no intentions.")?;
        return Ok(0);
    }

    let mut lines = vec![cells([
        "ID",
        "Source",
        "Action",
        "Destination",
        "Precedence",
    ])];
    for row in &found {
        let action = match row.action.as_str() {
            "" => "permissions",
            action => action,
        };
        let precedence = or_empty(row.precedence);
        lines.push(cells([
            &row.id,
            &row.source_name,
            action,
            &row.destination_name,
            &precedence,
        ]));
    }

    // Otherwise the columns are those of Consul.
    if found.iter().any(|row| row.action.is_empty()) {
        lines[0].push("Permissions".to_owned());
        for (line, row) in lines[1..].iter_mut().zip(&found) {
            let permissions = row.permissions.iter().flatten();
            line.push(Vec::from_iter(permissions.map(permission_text)).join("; "));
        }
    }
    write(table(&lines).as_bytes())?;
    Ok(0)
}

/// Such as `allow GET,HEAD /api* by header x-user`.
fn permission_text(permission: &Value) -> String {
    let http = &permission["HTTP"];
    let items = |name| http[name].as_array().into_iter().flatten();
    let methods: Vec<&str> = items("Methods").filter_map(Value::as_str).collect();

    let mut words = vec![text(permission, "Action"), methods.join(",")];
    words.extend(http["PathExact"].as_str().map(str::to_owned));
    words.extend(http["PathPrefix"].as_str().map(|path| format!("{path}*")));
    words.extend(http["PathRegex"].as_str().map(|path| format!("~{path}")));
    // The value of a header may be a secret; `intention get` shows it.
    words.extend(items("Header").map(|header| format!("by header {}", text(header, "Name"))));

    words.retain(|word| !word.is_empty());
    words.join(" ")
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
    let found: Option<BTreeMap<String, Option<Vec<IntentionRow>>>> =
        api.json("Error matching the connection", target).await?;
    let found = found.unwrap_or_default();
    for row in found.values().flatten().flatten() {
        print_line(row.line())?;
    }
    Ok(0)
}
