//! `snapshot`: saves and restores the registry, and reads the files.
//!
//! A snapshot is saved under a temporary name until its checksums are verified. Only a verified
//! file is sent to a server. It contains every secret, so only its owner can read it.

use std::fs::{self, File};
use std::io::{IsTerminal as _, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use callboard::http::ApiResponse;
use callboard_common::private_files;
use callboard_common::responses::datacenters::{REPLACED, RestoreEffect};
use callboard_proto::api::meta::INDEX;
use callboard_registry::snapshot::{SnapshotMeta, verify};
use callboard_registry::{PIECE_MAX, RESTORE_MAX};
use clap::{Args, Subcommand};
use futures_util::stream;
use http::Method;
use http::header::CONTENT_LENGTH;
use http_body::Frame;
use http_body_util::StreamBody;
use time::OffsetDateTime;

use crate::client::{Api, ClientFlags, TIMEOUT, Target, decode, success};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind};
use crate::flags::ShapeFlag;
use crate::output::{cells, print_line, print_note, table, write};
use crate::progress::{Progress, Unit};

/// The timeout for a restore.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Save, restore and inspect snapshots of the registry
#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save the registry to a file
    Save(Saved),
    /// Turn keys, rules and services back to the contents of a file
    Restore(Restore),
    /// Verify a file and show its metadata
    Inspect(Inspect),
    /// List the snapshots in a directory, the newest last
    List {
        #[command(flatten)]
        shape: ShapeFlag,
        /// Directory of the snapshots
        directory: PathBuf,
    },
    /// Verify a file and write it to standard output, to fetch it from a container without a shell
    Cat {
        /// Path of the snapshot, or of a directory for its newest one
        path: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Saved {
    #[command(flatten)]
    client: ClientFlags,
    /// Path of the snapshot
    file: PathBuf,
}

#[derive(Debug, Args)]
struct Inspect {
    #[command(flatten)]
    shape: ShapeFlag,
    /// Path of the snapshot
    file: PathBuf,
}

/// Runs a subcommand of `snapshot`.
pub(crate) async fn run(snapshot: Snapshot) -> CommandResult {
    match snapshot.command {
        SnapshotCommand::Save(flags) => save(flags).await,
        SnapshotCommand::Restore(flags) => restore(flags).await,
        SnapshotCommand::Inspect(flags) => inspect(&flags),
        SnapshotCommand::List { shape, directory } => list(&shape, &directory),
        SnapshotCommand::Cat { path } => cat(&path),
    }
}

fn failed<'a>(doing: &'a str, path: &'a Path) -> impl FnOnce(std::io::Error) -> Failure + 'a {
    move |error| Failure::caused_by(Kind::Failed, format!("{doing} {}", path.display()), &error)
}

/// A verified archive.
struct Verified {
    meta: SnapshotMeta,
    /// Open at its start.
    file: File,
    length: u64,
}

/// Verifies an archive without holding it in memory.
fn verified(path: &Path) -> Result<Verified, Failure> {
    let mut file = File::open(path).map_err(failed("reading", path))?;
    if !file.metadata().map_err(failed("reading", path))?.is_file() {
        // A pipe cannot be read twice.
        let copied = tempfile::tempfile().and_then(|mut copy| {
            std::io::copy(&mut file.take(RESTORE_MAX), &mut copy)?;
            copy.rewind().map(|()| copy)
        });
        file = copied.map_err(failed("making a temporary copy of", path))?;
    }
    let meta = verify(&mut file).map_err(|error| {
        Failure::caused_by(
            Kind::Failed,
            format!("Error verifying snapshot file {}", path.display()),
            &error,
        )
    })?;
    let length = file.stream_position().map_err(failed("reading", path))?;
    file.rewind().map_err(failed("reading", path))?;
    Ok(Verified { meta, file, length })
}

/// Downloads a snapshot piece by piece into a private file, and verifies it.
async fn save(flags: Saved) -> CommandResult {
    let api = flags.client.api()?;
    let target = api.full(Target::new("/v1/snapshot"), true);
    let doing = "Error saving snapshot";
    let mut answer = api
        .client
        .raw()
        .request_streamed(Method::GET, &target, Bytes::new(), TIMEOUT)
        .await?;
    if !answer.status.is_success() {
        return Err(Failure::from_response(doing, &answer.whole().await?));
    }

    let index = answer
        .headers
        .get(INDEX)
        .and_then(|value| value.to_str().ok())
        .map(str::to_owned);
    let total = answer
        .headers
        .get(CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok()?.parse().ok());

    // The file gets its name only after it is synced and verified, so that a failure leaves an
    // earlier snapshot of that name intact.
    let mut name = flags.file.clone().into_os_string();
    name.push(".unverified");
    let unverified = PathBuf::from(name);
    let mut file = private_files::create(&unverified).map_err(failed("creating", &unverified))?;
    let mut progress = Progress::new("saving", total, Unit::Bytes);
    let fetched = async {
        while let Some(piece) = answer.piece().await? {
            file.write_all(&piece)
                .map_err(failed("writing", &unverified))?;
            progress.add(piece.len() as u64);
        }
        file.sync_all().map_err(failed("writing", &unverified))?;
        let archive = verified(&unverified)?;
        private_files::rename(&unverified, &flags.file).map_err(failed("writing", &flags.file))?;
        Ok(archive)
    };
    let archive: Result<Verified, Failure> = fetched.await;
    progress.end();

    if archive.is_err() {
        // A partial snapshot is useless. An error here must not hide the first one.
        let _ = std::fs::remove_file(&unverified);
    }
    let archive = archive?;
    let index = index.unwrap_or_else(|| archive.meta.index.to_string());
    print_line(format!("Saved and verified snapshot to index {index}"))?;
    Ok(0)
}

#[derive(Debug, Args)]
struct Restore {
    /// Only show what would be lost, and what would stay
    #[arg(long)]
    dry_run: bool,
    /// Also bring back the tokens, policies and roles that were deleted or changed since, and lift
    /// later denials
    #[arg(long)]
    revive: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    saved: Saved,
}

/// Runs `snapshot restore`: verifies the file, shows what would be lost, asks for confirmation,
/// and sends the file to the servers.
async fn restore(
    Restore {
        dry_run,
        revive,
        consent,
        saved,
    }: Restore,
) -> CommandResult {
    const DOING: &str = "Error restoring snapshot";
    let Verified { file, .. } = verified(&saved.file)?;
    let api = saved.client.api()?;

    let target = |path| Target::new(path).flag("revive", revive);
    let answer = upload(&api, &file, target("/v1/snapshot/check"), "checking").await?;
    print_effect(&decode(DOING, &success(DOING, answer)?)?, revive)?;
    if dry_run {
        return print_line("Nothing was restored").map(|()| 0);
    }

    consent.on_terminal(&format!(
        "Replace all keys and rules by those of {}?",
        saved.file.display()
    ))?;
    let answer = upload(&api, &file, target("/v1/snapshot"), "restoring").await?;
    let replaced = answer.headers.get(REPLACED).cloned();
    success(DOING, answer)?;
    if let Some(place) = replaced {
        let place = String::from_utf8_lossy(place.as_bytes());
        print_note(format!("To undo this, restore {place}"));
    }
    print_line("Restored snapshot").map(|()| 0)
}

fn print_effect(effect: &RestoreEffect, revives: bool) -> Result<(), Failure> {
    if effect.is_foreign {
        print_note(
            "The snapshot does not name this cluster: all of its tokens become valid here, even \
             deleted ones",
        );
    }
    for entry in &effect.lost {
        print_line(format!("Lost in this datacenter: {entry}"))?;
    }

    let fate = if revives {
        "Undone"
    } else {
        "Stays in effect without -revive"
    };
    for change in &effect.still_revoked {
        print_line(format!("{fate}: {change}"))?;
    }
    for name in &effect.kept_in {
        print_line(format!(
            "{name} keeps what is lost, and stops replicating until you choose; see callboard \
             status"
        ))?;
    }

    if !effect.can_be_undone {
        print_note("This server saves no snapshots, so the restore cannot be undone");
    }
    Ok(())
}

/// Sends a file from its start, piece by piece.
async fn upload(
    api: &Api,
    mut file: &File,
    target: Target,
    doing: &'static str,
) -> Result<ApiResponse, Failure> {
    let file = file.rewind().and_then(|()| file.try_clone());
    let file = file
        .map_err(|error| Failure::caused_by(Kind::Failed, "Error reading snapshot file", &error))?;
    let pieces = stream::try_unfold(
        (file, Progress::new(doing, None, Unit::Bytes)),
        |(file, mut progress)| {
            let mut piece = Vec::with_capacity(PIECE_MAX);
            std::future::ready((&file).take(PIECE_MAX as u64).read_to_end(&mut piece).map(
                |length| {
                    progress.add(length as u64);
                    (length > 0).then(|| (Frame::data(Bytes::from(piece)), (file, progress)))
                },
            ))
        },
    );

    Ok(api
        .client
        .raw()
        .upload(
            &api.full(target, false),
            StreamBody::new(pieces),
            RESTORE_TIMEOUT,
        )
        .await?)
}

fn inspect(flags: &Inspect) -> CommandResult {
    let Verified { meta, length, .. } = verified(&flags.file)?;
    if flags.shape.is_data() {
        flags
            .shape
            .print(&serde_json::json!({"Meta": meta, "Size": length}))?;
        return Ok(0);
    }
    let rows = [
        cells(["ID".to_owned(), meta.id]),
        cells(["Index".to_owned(), meta.index.to_string()]),
        cells(["Format".to_owned(), meta.format.to_string()]),
        cells(["Version".to_owned(), meta.version]),
        cells(["Size".to_owned(), length.to_string()]),
        cells(["State".to_owned(), meta.size.to_string()]),
    ];
    write(table(&rows).as_bytes())?;
    Ok(0)
}

/// A file that is named as a snapshot. It is not verified.
struct Stored {
    path: PathBuf,
    saved: SystemTime,
    size: u64,
}

/// The snapshots of a directory, the newest last.
fn stored_in(directory: &Path) -> Result<Vec<Stored>, Failure> {
    let mut files = match snapshot_files(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(no_snapshot(directory));
        }
        other => other.map_err(failed("reading", directory))?,
    };
    files.sort_by(|a, b| (a.saved, &a.path).cmp(&(b.saved, &b.path)));
    Ok(files)
}

fn snapshot_files(directory: &Path) -> std::io::Result<Vec<Stored>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "snap") && path.is_file() {
            let metadata = path.metadata()?;
            files.push(Stored {
                path,
                saved: metadata.modified()?,
                size: metadata.len(),
            });
        }
    }
    Ok(files)
}

fn no_snapshot(path: &Path) -> Failure {
    let text = format!("there is no snapshot at {}", path.display());
    Failure::new(Kind::NotFound, text)
        .hint("a server saves scheduled snapshots only while it leads, so try the other servers")
}

fn list(shape: &ShapeFlag, directory: &Path) -> CommandResult {
    let mut objects = Vec::new();
    let mut rows = vec![cells(["File", "Saved", "Size"])];
    for Stored { path, saved, size } in stored_in(directory)? {
        let file = path.display().to_string();
        let saved = OffsetDateTime::from(saved);
        let (hour, minute, second) = saved.to_hms();
        let saved = format!("{}T{hour:02}:{minute:02}:{second:02}Z", saved.date());

        objects.push(serde_json::json!({"File": file, "Saved": saved, "Size": size}));
        rows.push(cells([file, saved, size.to_string()]));
    }

    if shape.is_data() {
        shape.print(&objects)?;
    } else {
        write(table(&rows).as_bytes())?;
    }
    Ok(0)
}

fn cat(path: &Path) -> CommandResult {
    // `kubectl exec -t` is a terminal too, and would change the bytes.
    if std::io::stdout().is_terminal() {
        return Err(Failure::usage("a snapshot cannot be written to a terminal")
            .hint("end the command with > backup.snap, and call kubectl exec without -t"));
    }

    let path = if path.is_file() {
        path.to_owned()
    } else {
        let newest = stored_in(path)?.pop();
        newest.ok_or_else(|| no_snapshot(path))?.path
    };
    let Verified { mut file, .. } = verified(&path)?;
    std::io::copy(&mut file, &mut std::io::stdout().lock()).map_err(failed("copying", &path))?;
    Ok(0)
}
