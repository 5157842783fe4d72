//! `import` and `export`: copy a registry, from Consul or between Callboard clusters.
//!
//! An import shows the differences before it writes anything. It copies every row that it can, compares again,
//! and lists those that did not arrive as they are. Running it again changes nothing.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::PathBuf;

use callboard_cluster::private_files;
use callboard_proto::acl::RuleSet;
use callboard_proto::check::SERF_HEALTH;
use clap::Args;
use serde_json::Value;

use super::access::match_tokens;
use super::document::{Change, RegistryContents, Row, RowKind, comparable, without};
use super::hosts;
use super::read::Reader;
use super::write::{Refused, Writer};
use crate::client::{ClientFlags, SourceFlags};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::{check_rows, file_text};
use crate::output::{print_line, print_note, text};
use crate::progress::{Progress, Unit};

/// Import services, keys, policies and tokens: `import consul -from ADDRESS`, or `import FILE`
#[derive(Debug, Args)]
pub(crate) struct Import {
    #[command(flatten)]
    from: SourceFlags,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Import only keys with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    /// Show unchanged rows too
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// `consul` for a running agent, or the file of an export; `-` reads standard input
    source: String,
}

/// Export services, keys, policies and tokens as JSON
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Export only keys with this prefix
    #[arg(long, default_value = "")]
    prefix: String,
    #[command(flatten)]
    client: ClientFlags,
    /// File to write, readable by its owner only [default: standard output]
    file: Option<PathBuf>,
}

/// Runs `import`.
pub(crate) async fn import(import: Import) -> CommandResult {
    let api = import.client.api()?.current();
    let mut source = match (import.source.as_str(), &import.from.from) {
        ("consul", _) => Reader::new(&import.from.api("import consul")?, &import.prefix).everything().await?,
        (_, Some(_)) => return Err(Failure::usage("-from can only be used with `import consul`")),
        (path, None) => {
            let wrong = |error| Failure::usage(format!("{path} is not a document written by `export`: {error}"));
            let text = file_text(path)?;
            check_rows(&text, 2)?;
            RegistryContents::parse(&text).map_err(wrong)?
        }
    };
    source.keep_keys_under(&import.prefix);
    let mut reader = Reader::new(&api, &import.prefix);
    let target = read_target(&mut reader, &source).await?;
    let source = source.without_nodes(&target.agents);
    let mut changes = source.differences(&target);
    show(&changes, import.all)?;
    for left in source.left.iter().chain(&source.lost) {
        print_note(format!("not imported: {left}"));
    }
    changes.retain(|(change, row)| match change {
        Change::Added | Change::Changed => true,
        Change::Same => false,
        Change::Extra => marks_revived_host(row, &source),
    });
    let mut refused: Refused =
        changes.iter().filter_map(|(_, row)| Some((row.to_string(), obstacle(row, &target)?))).collect();
    changes.retain(|(_, row)| !refused.contains_key(&row.to_string()));
    let mut changed = Vec::new();
    if import.dry_run {
        print_note(format!("dry run: {} rows would be written", changes.len()));
    } else {
        let mut writer = Writer::new(&api, &target);
        writer.progress = Some(Progress::new("writing", Some(changes.len() as u64), Unit::Items));
        let failed = writer.apply(&changes).await;
        let failed = failed.map_err(|failure| failure.hint("run the same command again to continue"))?;
        print_note(format!("{} rows were written", changes.len() - failed.len()));
        refused.extend(failed);
        let result = read_target(&mut reader, &source).await?;
        for (change, row) in source.differences(&result) {
            if !refused.contains_key(&row.to_string()) {
                changed.extend(deviation(change, &row, &result).map(|how| format!("changed: {row}: {how}")));
            }
        }
    }
    for (row, reason) in &refused {
        print_note(format!("refused: {row}: {reason}"));
    }
    changed.iter().for_each(print_note);
    match [source.lost.len(), refused.len(), changed.len()] {
        [0, 0, 0] => Ok(0),
        [lost, refused, changed] => {
            let text = format!("the copy is incomplete: {lost} not imported, {refused} refused, {changed} changed");
            Err(Failure::new(Kind::Partial, text))
        }
    }
}

/// Reads the target, in the form in which it can be compared with this source.
async fn read_target(reader: &mut Reader<'_>, source: &RegistryContents) -> Result<RegistryContents, Failure> {
    let mut target = reader.everything().await?;
    reader.access.confirm_secrets(&mut target, source).await?;
    match_tokens(source, &mut target);
    for (id, token) in target.of(RowKind::Token) {
        if source.get(RowKind::Token, &id).is_some_and(|token| token["SecretID"].is_null()) {
            target.put(RowKind::Token, id, without(token, &["SecretID"]));
        }
    }
    for (id, query) in target.of(RowKind::Query) {
        // Exports of earlier releases identify a query without a name by its service.
        let name = format!("({})", query["Service"]);
        if query["Name"].is_null() && source.get(RowKind::Query, &name).is_some() {
            target.remove(RowKind::Query, &id);
            target.put(RowKind::Query, name, query);
        }
    }
    Ok(target)
}

/// Whether a row that only the target has says that a host of the source is dead.
fn marks_revived_host(row: &Row, source: &RegistryContents) -> bool {
    row.noun == RowKind::Check
        && row.value.unpack()["CheckID"] == SERF_HEALTH
        && source.get(RowKind::Node, &hosts::place(row).0).is_some()
}

/// Why a row cannot be written, as far as that is known without trying.
fn obstacle(row: &Row, target: &RegistryContents) -> Option<String> {
    match row.noun {
        noun if noun.is_acl() && !target.has_acl => {
            Some("access control is disabled in the target, or the token may not read it".to_owned())
        }
        RowKind::Policy => {
            RuleSet::read_known(&text(&row.value.unpack(), "Rules")).err().map(|error| error.to_string())
        }
        RowKind::Key => target.holder(&row.name).map(|session| format!("locked in the target by session {session}")),
        _ => None,
    }
}

/// How the copy of a row differs from it. Values are not shown, because they may be secrets.
fn deviation(change: Change, row: &Row, result: &RegistryContents) -> Option<String> {
    let Some(copy) = result.get(row.noun, &row.name) else { return Some("missing in the target".to_owned()) };
    let value = row.value.unpack();
    if change == Change::Changed {
        let both = [value, copy].map(|value| comparable(row.noun, value).unwrap_or_default());
        let fields = both.iter().filter_map(Value::as_object).flat_map(|fields| fields.keys().map(String::as_str));
        let fields: BTreeSet<&str> = fields.filter(|field| both[0][field] != both[1][field]).collect();
        return Some(format!("the target has other values of {}", Vec::from_iter(fields).join(", ")));
    }
    let keeps_id = row.noun.has_id() && row.noun != RowKind::BindingRule && !value["ID"].is_null();
    (keeps_id && value["ID"] != copy["ID"]).then(|| format!("its id is {} instead of {}", copy["ID"], value["ID"]))
}

/// Prints one line per changed row, and the number of rows by kind and change.
fn show(changes: &[(Change, Row)], all: bool) -> Result<(), Failure> {
    for (change, row) in changes {
        let sign = match change {
            Change::Added => '+',
            Change::Changed => '~',
            Change::Same if all => '=',
            Change::Extra if all => '-',
            Change::Same | Change::Extra => continue,
        };
        print_line(format!("{sign} {} {}", row.noun.as_str(), row.name))?;
    }
    for noun in RowKind::ALL {
        let count =
            |wanted: Change| changes.iter().filter(|(change, row)| row.noun == noun && *change == wanted).count();
        let counts = [Change::Added, Change::Changed, Change::Same, Change::Extra].map(count);
        if counts.iter().sum::<usize>() > 0 {
            let [added, changed, same, extra] = counts;
            print_line(format!("{}: {added} added, {changed} changed, {same} same, {extra} extra", noun.as_str()))?;
        }
    }
    Ok(())
}

/// Runs `export`.
pub(crate) async fn export(export: Export) -> CommandResult {
    let api = export.client.api()?;
    let portable = Reader::new(&api, &export.prefix).everything().await?;
    let document = portable.document();
    let document = document.map_err(|error| Failure::caused_by(Kind::Failed, "writing the document", &error))?;
    for left in portable.left.iter().chain(&portable.lost) {
        print_note(format!("not exported: {left}"));
    }
    let Some(path) = &export.file else {
        print_line(document)?;
        return Ok(0);
    };
    // The document can contain the secrets of tokens.
    let written = private_files::create(path).and_then(|mut file| {
        file.write_all(document.as_bytes())?;
        file.write_all(b"\n")?;
        // A pipe or a device cannot be synchronized.
        if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
    });
    if written.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe) {
        return Ok(0);
    }
    written.map_err(|error| Failure::caused_by(Kind::Failed, format!("writing {}", path.display()), &error))?;
    print_note(format!("{} rows were written to {}", portable.len(), path.display()));
    Ok(0)
}
