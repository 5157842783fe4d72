//! Converts a log of format 1, the redb database of release 0.3.0.
//!
//! The file of the database decides which format counts. The conversion writes the segments
//! completely and then replaces that file by a rename, so it may be interrupted anywhere. In format
//! 2 the file is a note: release 0.3.0 cannot open it, whereas it would start with an empty log if
//! there were no such file.

use std::io;
use std::sync::Arc;

use openraft::LogIdOptionExt as _;
use redb::{Database, ReadableDatabase as _, ReadableTable, TableDefinition};
use serde::de::DeserializeOwned;
use tracing::info;

use super::files::Files;
use super::manifest::Manifest;
use super::scan::{Rest, Scan};
use crate::file_names::{LOG, UNFINISHED_LOG, is_log_file};
use crate::folder::{Folder, find};
use crate::types::Entry;

/// Log index → version byte, then the entry in postcard.
const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// Single values: version byte, then postcard.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The first byte of every value.
const VERSION: u8 = 1;

const NOTE: &str = "The log of this data directory is in the files log-*. Keep this file: it \
                    stops Callboard 0.3.0, which cannot read them.\n";
/// No database is shorter than its first page.
const DATABASE_MIN: u64 = 4096;
/// How many bytes of entries are converted at a time.
const STEP_BYTES: usize = 256 << 10;
/// The page cache of redb.
const CACHE_BYTES: usize = 1 << 20;

/// The kind of file found under the database's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupant {
    None,
    Note,
    Database,
}

pub(crate) fn occupant(folder: &dyn Folder) -> io::Result<Occupant> {
    Ok(
        match find(folder, LOG)?.map_or(Ok(0), |file| file.size())? {
            0 => Occupant::None,
            1..DATABASE_MIN => Occupant::Note,
            _ => Occupant::Database,
        },
    )
}

/// Puts the note in the place of the database.
pub(super) fn leave_note(folder: &dyn Folder) -> io::Result<()> {
    let file = folder.create(UNFINISHED_LOG)?;
    file.write_at(0, NOTE.as_bytes())?;
    file.sync()?;
    folder.rename(UNFINISHED_LOG, LOG)?;
    folder.sync()
}

/// Converts the log from format 1, the redb database of release 0.3.0, to segment files. The
/// database stays valid until the last step replaces it with a note, so an interrupted conversion
/// starts again.
pub(super) fn migrate(folder: &Arc<dyn Folder>, segment_bytes: u64) -> io::Result<()> {
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .open(folder.path().join(LOG))
        .map_err(failed)?;
    let read = database.begin_read().map_err(failed)?;
    let meta = read.open_table(META).map_err(failed)?;

    let mut manifest =
        Manifest::new(get(&meta, "node_id")?.ok_or_else(|| invalid("it has no identity"))?);
    manifest.vote = get(&meta, "vote")?;
    manifest.purged = get(&meta, "purged")?;
    if Manifest::read(&**folder)?.is_some_and(|other| other.node_id != manifest.node_id) {
        return Err(invalid(
            "it belongs to another node than the files log-*; remove the one or the others",
        ));
    }

    // Segments from an interrupted conversion are outdated: release 0.3.0 may have run since.
    delete_segments(&**folder)?;
    let mut last = manifest.purged;
    let mut files = Files::create(Arc::clone(folder), manifest, segment_bytes)?;

    let mut entries = Vec::new();
    let mut bytes = 0;
    // The range begins after the purged position, because an interrupted purge leaves earlier
    // entries in the table.
    for row in read
        .open_table(ENTRIES)
        .map_err(failed)?
        .range(last.next_index()..)
        .map_err(failed)?
    {
        let (_, value) = row.map_err(failed)?;
        let entry: Entry = decode(value.value())?;
        if entry.log_id.index != last.next_index() {
            return Err(invalid(format!("entry {} is missing", last.next_index())));
        }
        last = Some(entry.log_id);
        entries.push(entry);
        bytes += value.value().len();
        if bytes >= STEP_BYTES {
            files.append(std::mem::take(&mut entries), None)?;
            bytes = 0;
        }
    }
    files.append(entries, get(&meta, "committed")?)?;

    // Writing the note overwrites the database, so the segments are read back first.
    let written = Scan::read(&**folder, &files.manifest)?;
    if (written.rest, written.last) != (Rest::Nothing, last) {
        return Err(invalid("its converted copy cannot be read back"));
    }
    drop((meta, read, database));
    leave_note(&**folder)?;
    info!(
        folder = %folder.path().display(),
        "converted the log to the current format"
    );
    Ok(())
}

/// Deletes the files of format 2, once the name of the database is durable.
fn delete_segments(folder: &dyn Folder) -> io::Result<()> {
    folder.sync()?;
    folder
        .list()?
        .iter()
        .filter(|name| is_log_file(name))
        .try_for_each(|name| folder.remove(name))?;
    folder.sync()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => postcard::from_bytes(rest).map_err(invalid),
        _ => Err(invalid("a value has an unknown format")),
    }
}

fn get<T: DeserializeOwned>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> io::Result<Option<T>> {
    meta.get(key)
        .map_err(failed)?
        .map(|value| decode(value.value()))
        .transpose()
}

fn invalid(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{LOG}: {reason}"))
}

fn failed(error: impl Into<redb::Error>) -> io::Error {
    invalid(error.into())
}
