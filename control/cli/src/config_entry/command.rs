//! The subcommands of `config`, and those of them that concern one entry or one kind.

use callboard_proto::api::loose;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::Value;

use super::apply::Apply;
use super::export::Export;
use super::requests::{self, entry_path};
use crate::client::{ClientFlags, Target};
use crate::definition_file;
use crate::error::{CommandResult, ExitCodes, Failure};
use crate::flags::ListFlag;
use crate::history::{History, Listing, Purging, Span};
use crate::output::{print_json, print_line};
use crate::responses::WithJson;

/// Read and write config entries
#[derive(Debug, Args)]
pub(crate) struct Config {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Show an entry
    Read(One),
    /// Create or update an entry from a file
    Write(Write),
    /// Check a directory of entries, show what differs, and write it
    Apply(Apply),
    /// Save all entries as a directory for apply
    Export(Export),
    /// List the names of the entries of a kind
    List(List),
    /// Delete an entry
    Delete(Delete),
    /// List the versions of an entry, with time and token
    History(Versions),
    /// Compare two versions of an entry; exit with 8 if they differ
    Diff {
        #[command(flatten)]
        span: Span,
        #[command(flatten)]
        entry: One,
    },
    /// Restore an earlier version of an entry, or a deleted entry
    Rollback {
        /// The version to restore [default: undo the last change]
        #[arg(long, value_name = "VERSION")]
        version: Option<u64>,
        #[command(flatten)]
        entry: One,
    },
    /// Delete the old versions of an entry permanently
    Purge {
        #[command(flatten)]
        which: Purging,
        #[command(flatten)]
        entry: One,
    },
}

#[derive(Debug, Args)]
struct One {
    /// Kind of the entry, for example service-defaults
    #[arg(long)]
    kind: String,
    /// Name of the entry
    #[arg(long)]
    name: String,
    #[command(flatten)]
    client: ClientFlags,
}

impl One {
    fn history(&self) -> Result<History, Failure> {
        Ok(History::of_entry(
            self.client.api()?,
            &self.kind,
            &self.name,
        ))
    }
}

#[derive(Debug, Args)]
struct Versions {
    /// Kind of the entry, for example service-defaults
    #[arg(long, required_unless_present = "deleted")]
    kind: Option<String>,
    /// Name of the entry
    #[arg(long, required_unless_present = "deleted", requires = "kind")]
    name: Option<String>,
    #[command(flatten)]
    listing: Listing,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Write {
    /// Write only if the entry's ModifyIndex is equal to -modify-index
    #[arg(long)]
    cas: bool,
    /// Expected ModifyIndex, with -cas; 0: the entry must not exist
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    modify_index: u64,
    #[command(flatten)]
    client: ClientFlags,
    /// File with the entry, HCL or JSON; `-` reads standard input
    file: String,
}

#[derive(Debug, Args)]
struct List {
    /// Kind of the entries, for example service-defaults
    #[arg(long)]
    kind: String,
    /// List only entries that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    shape: ListFlag,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Args)]
struct Delete {
    /// Kind of the entry
    #[arg(long)]
    kind: Option<String>,
    /// Name of the entry
    #[arg(long)]
    name: Option<String>,
    /// File with the entry, instead of -kind and -name
    #[arg(long, value_name = "FILE")]
    filename: Option<String>,
    /// Delete only if the entry's ModifyIndex is equal to -modify-index
    #[arg(long)]
    cas: bool,
    /// Expected ModifyIndex, with -cas
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    modify_index: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs a subcommand of `config`.
pub(crate) async fn run(config: Config, exit_codes: ExitCodes) -> CommandResult {
    match config.command {
        ConfigCommand::Read(one) => read(one).await,
        ConfigCommand::Write(write) => put(write, exit_codes).await,
        ConfigCommand::Apply(apply) => apply.run().await,
        ConfigCommand::Export(export) => export.run().await,
        ConfigCommand::List(list) => names(list).await,
        ConfigCommand::Delete(delete) => remove(delete).await,
        ConfigCommand::History(Versions {
            kind,
            name,
            listing,
            client,
        }) => {
            History::of_entry(
                client.api()?,
                &kind.unwrap_or_default(),
                &name.unwrap_or_default(),
            )
            .show(&listing)
            .await
        }
        ConfigCommand::Diff { span, entry } => entry.history()?.diff(&span).await,
        ConfigCommand::Rollback { version, entry } => {
            entry.history()?.roll_back(version, false).await
        }
        ConfigCommand::Purge { which, entry } => entry.history()?.purge(false, &which).await,
    }
}

async fn read(one: One) -> CommandResult {
    let doing = format!("Error reading config entry {}/{}", one.kind, one.name);
    let found: Value = one
        .client
        .api()?
        .json(&doing, entry_path(&one.kind, &one.name))
        .await?;
    print_json(&found)?;
    Ok(0)
}

const UNDECODABLE: &str = "Failed to decode config entry input";

/// The entry in the contents of a file, with its kind and name.
fn entry(contents: Value) -> Result<(Value, String, String), Failure> {
    let value = loose::entry(contents);
    let Some(kind) = definition_file::field(&value, "kind").map(str::to_owned) else {
        return Err(Failure::usage(
            "Failed to decode config entry input: payload does not contain a kind/Kind key at the \
             top level",
        ));
    };

    // There is only one entry of the kind `mesh`, so its name can be omitted.
    let default_name = if kind == "mesh" { "mesh" } else { "" };
    let name = definition_file::field(&value, "name")
        .unwrap_or(default_name)
        .to_owned();
    Ok((value, kind, name))
}

async fn put(write: Write, exit_codes: ExitCodes) -> CommandResult {
    if write.modify_index > 0 && !write.cas {
        return Err(Failure::usage("Cannot specify -modify-index without -cas"));
    }
    // A script for Consul may rely on its command, which writes any protocol.
    let (value, kind, name) = entry(match exit_codes {
        ExitCodes::Consul => definition_file::read(&write.file, UNDECODABLE)?,
        ExitCodes::Own => definition_file::read_strictly(&write.file, UNDECODABLE)?,
    })?;
    let cas = write.cas.then_some(write.modify_index);
    let api = write.client.api()?;
    requests::write(&api, &kind, &name, &value, cas).await?;
    print_line(format!("Config entry written: {kind}/{name}"))?;
    crate::enforcement::warn(&api, &kind, &name).await;
    Ok(0)
}

async fn names(list: List) -> CommandResult {
    #[derive(Deserialize)]
    struct Entry {
        #[serde(rename = "Name", default)]
        name: String,
    }

    let doing = format!("Error listing config entries for kind {:?}", list.kind);
    let target = Target::of("/v1/config/", &list.kind).maybe("filter", list.filter.as_deref());
    let found: Vec<WithJson<Entry>> = list.client.api()?.list(&doing, target).await?;
    let mut names = found.iter().map(|row| &row.name);
    if list.shape.is_data() {
        list.shape.print(&found, names)?;
    } else {
        names.try_for_each(print_line)?;
    }
    Ok(0)
}

/// Deletes the entry that the flags name, or that a file describes.
async fn remove(delete: Delete) -> CommandResult {
    let (kind, name) = match (&delete.filename, &delete.kind, &delete.name) {
        (Some(path), None, None) => {
            let (_, kind, name) = entry(definition_file::read(path, UNDECODABLE)?)?;
            (kind, name)
        }
        (None, Some(kind), Some(name)) => (kind.clone(), name.clone()),
        _ => {
            return Err(Failure::usage(
                "set either -filename, or both -kind and -name",
            ));
        }
    };
    if delete.modify_index > 0 && !delete.cas {
        return Err(Failure::usage("Cannot specify -modify-index without -cas"));
    }

    let cas = delete.cas.then_some(delete.modify_index);
    requests::delete(&delete.client.api()?, &kind, &name, cas).await?;
    print_line(format!("Config entry deleted: {kind}/{name}"))?;
    Ok(0)
}
