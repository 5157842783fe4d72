//! `kv get` and `kv delete`, and the list of `kv` subcommands.

use callboard_proto::api::kv::KvShown;
use clap::{Args, Subcommand};
use serde_json::Value;

use super::keys::{self, value, without_leading_slash};
use super::{bulk, diff, edit, put, rename, tree, versions};
use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind};
use crate::output::{print_line, write_value};

/// Read and write keys
#[derive(Debug, Args)]
pub(crate) struct Kv {
    #[command(subcommand)]
    command: KvCommand,
}

#[derive(Debug, Subcommand)]
enum KvCommand {
    /// Print the value of a key, or of all keys with a prefix
    Get(Get),
    /// Write a key
    Put(put::Put),
    /// Delete a key, or all keys with a prefix
    Delete(Delete),
    /// Print keys as JSON, for `kv import`
    Export(bulk::Export),
    /// Import keys from the output of `kv export`
    Import(bulk::Import),
    Tree(tree::Tree),
    Edit(edit::Edit),
    Diff(diff::Diff),
    Move(rename::Move),
    #[command(flatten)]
    Versions(versions::VersionCommand),
}

#[derive(Debug, Args)]
struct Get {
    /// Return all keys with this prefix
    #[arg(long)]
    recurse: bool,
    /// Print only key names
    #[arg(long)]
    keys: bool,
    /// With -keys and without -recurse: truncate key names after this separator
    #[arg(long, default_value = "/")]
    separator: String,
    /// Show metadata: flags, indexes, session
    #[arg(long)]
    detailed: bool,
    /// Print values as base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Key or prefix
    key: Option<String>,
}

#[derive(Debug, Args)]
struct Delete {
    /// Delete all keys with this prefix
    #[arg(long)]
    recurse: bool,
    /// Delete only if the key's ModifyIndex is equal to -modify-index
    #[arg(long)]
    cas: bool,
    /// Expected ModifyIndex, with -cas
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    modify_index: u64,
    #[command(flatten)]
    client: ClientFlags,
    /// Key or prefix
    key: Option<String>,
}

/// Runs a subcommand of `kv`.
pub(crate) async fn run(kv: Kv) -> CommandResult {
    match kv.command {
        KvCommand::Get(get) => read(get).await,
        KvCommand::Put(put) => put::run(put).await,
        KvCommand::Delete(delete) => remove(delete).await,
        KvCommand::Export(export) => bulk::export(export).await,
        KvCommand::Import(import) => bulk::import(import).await,
        KvCommand::Tree(tree) => tree::run(tree).await,
        KvCommand::Edit(edit) => edit::run(edit).await,
        KvCommand::Diff(diff) => diff::run(diff).await,
        KvCommand::Move(flags) => rename::run(flags).await,
        KvCommand::Versions(command) => versions::run(command).await,
    }
}

/// Runs `kv get`: prints the names below a prefix (`-keys`), the keys below it with their values
/// (`-recurse`), or one value.
async fn read(get: Get) -> CommandResult {
    let api = get.client.api()?;
    let key = without_leading_slash(get.key.as_deref().unwrap_or_default());
    if key.is_empty() && !get.keys && !get.recurse {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }

    if get.keys {
        // Without a separator, the list has the keys of all levels.
        let target = Target::of("/v1/kv/", key)
            .flag("keys", true)
            .maybe("separator", (!get.recurse).then_some(&*get.separator));
        let found: Option<Vec<String>> = api.json_if("Error querying Consul agent", target).await?;
        for key in found.unwrap_or_default() {
            print_line(key)?;
        }
        return Ok(0);
    }

    if get.recurse {
        for (position, row) in keys::tree(&api, key).await?.iter().enumerate() {
            let text = if get.detailed {
                let separator = if position > 0 { "\n" } else { "" };
                format!("{separator}{}", details(row, get.base64)?).into_bytes()
            } else {
                [
                    row.key.as_bytes(),
                    b":",
                    &format_row(row, get.base64)?,
                    b"\n",
                ]
                .concat()
            };
            write_value(&text)?;
        }
        return Ok(0);
    }

    let Some(row) = keys::one(&api, key).await? else {
        return Err(Failure::new(
            Kind::NotFound,
            format!("Error! No key exists at: {key}"),
        ));
    };
    if get.detailed {
        write_value(details(&row, get.base64)?.as_bytes())?;
    } else {
        let mut bytes = format_row(&row, get.base64)?;
        bytes.push(b'\n');
        write_value(&bytes)?;
    }
    Ok(0)
}

fn format_row(row: &KvShown, base64: bool) -> Result<Vec<u8>, Failure> {
    if base64 {
        Ok(row.value.as_deref().unwrap_or_default().as_bytes().to_vec())
    } else {
        value(row)
    }
}

/// The value and metadata of a key, one line each.
fn details(row: &KvShown, base64: bool) -> Result<String, Failure> {
    let session = if row.session.is_empty() {
        "-"
    } else {
        &*row.session
    };
    let rows = [
        ("CreateIndex", row.create_index.to_string()),
        ("Flags", row.flags.to_string()),
        ("Key", row.key.to_string()),
        ("LockIndex", row.lock_index.to_string()),
        ("ModifyIndex", row.modify_index.to_string()),
        ("Session", session.to_owned()),
        (
            "Value",
            String::from_utf8_lossy(&format_row(row, base64)?).into_owned(),
        ),
    ];
    // The values are aligned.
    Ok(rows
        .iter()
        .map(|(name, value)| format!("{name:<17}{value}\n"))
        .collect())
}

/// Runs `kv delete`. Only with `-recurse` may the key be empty, which deletes all keys.
async fn remove(delete: Delete) -> CommandResult {
    let key = without_leading_slash(delete.key.as_deref().unwrap_or_default());
    match (delete.recurse, delete.cas, delete.modify_index) {
        (true, true, _) => return Err(Failure::usage("Cannot specify both -recurse and -cas!")),
        (_, true, 0) => return Err(Failure::usage("Must specify -modify-index with -cas!")),
        (_, false, 1..) => {
            return Err(Failure::usage("Cannot specify -modify-index without -cas!"));
        }
        (false, ..) if key.is_empty() => return Err(Failure::usage("Error! Missing KEY argument")),
        _ => {}
    }

    let api = delete.client.api()?;
    let target = Target::of("/v1/kv/", key).flag("recurse", delete.recurse);
    let target = if delete.cas {
        target.parameter("cas", delete.modify_index)
    } else {
        target
    };
    let doing = if delete.cas {
        format!("Error! Did not delete key {key}")
    } else {
        format!("Error! Could not delete key {key}")
    };

    // A condition that fails is no error status: the body says `false`.
    let done: Value = decode(&doing, &api.delete(&doing, target).await?)?;
    if done != Value::Bool(true) {
        return Err(Failure::new(
            Kind::Conflict,
            format!("Error! Did not delete key {key}: CAS failed"),
        ));
    }
    if delete.recurse {
        print_line(format!("Success! Deleted keys with prefix: {key}"))?;
    } else {
        print_line(format!("Success! Deleted key: {key}"))?;
    }
    Ok(0)
}
