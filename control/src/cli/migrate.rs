//! `import` and `export`: copy a registry, from Consul or between Callboard clusters.
//!
//! An import shows the differences before it writes anything. It writes nothing if a row is too large
//! or a key is refused. Otherwise it copies every row that it can, compares again, and lists those
//! that did not arrive as they are. Running it again changes nothing.

use std::io::Write as _;
use std::path::PathBuf;

use callboard_cli::{
    ClientFlags, CommandResult, Failure, Kind, Progress, SourceFlags, Unit, check_writable,
    document_text, print_line, print_note,
};
use callboard_common::private_files;
use callboard_migrate::{Change, RegistryContents, RowId, RowKind, Source};
use clap::Args;

use super::remote::{failure, remote};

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

/// Runs `import`: copies a running Consul, or a document of `export`, into this cluster.
pub(crate) async fn import(import: Import) -> CommandResult {
    let api = import.client.api()?.current();
    let target = remote(api.clone());
    let source = match (import.source.as_str(), &import.from.from) {
        ("consul", _) => Source::Cluster(remote(import.from.api("import consul")?)),
        (_, Some(_)) => {
            return Err(Failure::usage(
                "-from can only be used with `import consul`",
            ));
        }
        (path, None) => {
            let wrong = |error| {
                Failure::usage(format!(
                    "{path} is not a document written by `export`: {error}"
                ))
            };
            let text = document_text(path, 2)?;
            Source::Document(RegistryContents::parse(&text).map_err(wrong)?)
        }
    };

    if !import.dry_run && api.forwards_to_consul().await? {
        return Err(Failure::new(
            Kind::Conflict,
            "a move is under way, so the import would write to Consul",
        )
        .hint("import after `callboard bridge cutover`"));
    }

    // The plan only reads, so a dry run shows the same differences as a real one.
    let mut plan = Box::pin(callboard_migrate::Import::plan(
        source,
        &target,
        &import.prefix,
    ))
    .await
    .map_err(failure)?;
    show(&plan.differences, import.all)?;
    for omission in plan.source.omissions() {
        print_note(format!("not imported: {omission}"));
    }

    if let Some(row) = plan.oversized() {
        return Err(Failure::usage(format!(
            "{row} is too large for a request; nothing was written"
        )));
    }

    if import.dry_run {
        print_note(format!("dry run: {} rows would be written", plan.due()));
    } else {
        check_writable(&api, plan.key_sizes()).await?;
        let mut progress = Progress::new("writing", Some(plan.due() as u64), Unit::Items);
        let written = Box::pin(plan.write(|count| progress.add(count as u64))).await;
        progress.end();
        let written = written
            .map_err(|error| failure(error).hint("run the same command again to continue"))?;
        print_note(format!("{written} rows were written"));
    }

    // A copy that lacks or alters rows fails the command, so that a script notices.
    for (what, rows) in [("refused", &plan.refused), ("changed", &plan.changed)] {
        for (row, reason) in rows {
            print_note(format!("{what}: {row}: {reason}"));
        }
    }
    match [plan.lost(), plan.refused.len(), plan.changed.len()] {
        [0, 0, 0] => Ok(0),
        [lost, refused, changed] => {
            let text = format!(
                "the copy is incomplete: {lost} not imported, {refused} refused, {changed} changed"
            );
            Err(Failure::new(Kind::Partial, text))
        }
    }
}

/// Prints one line per changed row, and the number of rows by kind and change.
fn show(changes: &[(Change, RowId)], all: bool) -> Result<(), Failure> {
    for (change, row) in changes {
        let sign = match change {
            Change::Added => '+',
            Change::Changed => '~',
            Change::Same if all => '=',
            Change::Extra if all => '-',
            Change::Same | Change::Extra => continue,
        };
        print_line(format!("{sign} {row}"))?;
    }

    for noun in RowKind::ALL {
        let count = |wanted: Change| {
            changes
                .iter()
                .filter(|(change, row)| row.noun == noun && *change == wanted)
                .count()
        };
        let counts = [Change::Added, Change::Changed, Change::Same, Change::Extra].map(count);
        if counts.iter().sum::<usize>() > 0 {
            let [added, changed, same, extra] = counts;
            print_line(format!(
                "{}: {added} added, {changed} changed, {same} same, {extra} extra",
                noun.as_str()
            ))?;
        }
    }
    Ok(())
}

/// Runs `export`: writes the cluster's contents as a document that `import` reads, to a file or to
/// standard output.
pub(crate) async fn export(export: Export) -> CommandResult {
    let api = export.client.api()?;
    let portable = callboard_migrate::export(&remote(api), &export.prefix)
        .await
        .map_err(failure)?;
    let document = portable.document();
    let document = document
        .map_err(|error| Failure::caused_by(Kind::Failed, "writing the document", &error))?;
    for omission in portable.omissions() {
        print_note(format!("not exported: {omission}"));
    }

    let Some(path) = &export.file else {
        print_line(document)?;
        return Ok(0);
    };
    // The file is private, because the document can contain the secrets of tokens.
    let written = private_files::create(path).and_then(|mut file| {
        file.write_all(document.as_bytes())?;
        file.write_all(b"\n")?;
        // A pipe or a device cannot be synchronized.
        if file.metadata()?.is_file() {
            file.sync_all()
        } else {
            Ok(())
        }
    });

    // As on standard output, a reader that has closed the pipe is no error.
    if written
        .as_ref()
        .is_err_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
    {
        return Ok(0);
    }
    written.map_err(|error| {
        Failure::caused_by(Kind::Failed, format!("writing {}", path.display()), &error)
    })?;
    print_note(format!(
        "{} rows were written to {}",
        portable.count(),
        path.display()
    ));
    Ok(0)
}
