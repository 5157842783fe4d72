//! `import` and `export`: copy a registry, from Consul or between Callboard clusters.
//!
//! An import shows the differences before it writes anything. It never deletes, and running it again changes nothing.

use std::io::Write as _;
use std::path::PathBuf;

use callboard_cluster::private_files;
use clap::Args;

use super::document::{Change, RegistryContents, Row, RowKind};
use super::{read, write};
use crate::client::{Api, ClientFlags, Secret};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::{check_rows, file_text};
use crate::output::{print_line, print_note};

/// Import services, keys, policies and tokens: `import consul -from ADDRESS`, or `import FILE`
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Agent to import from: HOST:PORT, http://… or unix:///PATH
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// ACL token for that agent
    #[arg(long, value_name = "TOKEN")]
    from_token: Option<Secret>,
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
    let api = import.client.api()?;
    let source = match (import.source.as_str(), &import.from) {
        ("consul", Some(from)) => {
            let from = Api::at(from, import.from_token.clone())?;
            read::read(&from, "reading", &import.prefix).await?
        }
        ("consul", None) => return Err(Failure::usage("import consul requires -from ADDRESS")),
        (_, Some(_)) => return Err(Failure::usage("-from can only be used with `import consul`")),
        (path, None) => {
            let wrong = |error| Failure::usage(format!("{path} is not a document written by `export`: {error}"));
            let text = file_text(path)?;
            check_rows(&text, 2)?;
            RegistryContents::parse(&text).map_err(wrong)?
        }
    };
    let target = read::read(&api, "comparing", &import.prefix).await?;
    let source = source.without_nodes(&target.agents);
    let changes = source.differences(&target);
    show(&changes, import.all)?;
    for left in &source.left {
        print_note(format!("not imported: {left}"));
    }
    let pending = changes.iter().filter(|(change, _)| matches!(change, Change::Added | Change::Changed)).count();
    let secretless = |(change, row): &&(Change, Row)| {
        *change == Change::Added && row.noun == RowKind::Token && row.value.unpack()["SecretID"].is_null()
    };
    if let Some((_, row)) = changes.iter().find(secretless) {
        print_note(format!("token {}: gets a new secret, because the old one is not readable", row.name));
    }
    if import.dry_run {
        print_note(format!("dry run: {pending} rows would be written"));
        return Ok(0);
    }
    let written = write::write(&api, &changes).await?;
    print_note(format!("{written} rows were written"));
    Ok(0)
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
    let portable = read::read(&api, "reading", &export.prefix).await?;
    let document = portable.document();
    let document = document.map_err(|error| Failure::caused_by(Kind::Failed, "writing the document", &error))?;
    for left in &portable.left {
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
