//! Work on the data directory of a stopped node. Every function blocks.

use std::io;
use std::path::Path;

use crate::checkpoint::CheckpointStore;
use crate::data_dir::DataDir;
use crate::error::Error;
use crate::log::stored::{self, Occupant};
use crate::log::{Loss, ScannedLog};
use crate::machine::Nothing;
use crate::options::Options;
use crate::types::Meta;

/// Truncates a damaged log before the damage, even if no other node has the rest. Returns false if
/// there is no damage.
///
/// # Errors
/// When the directory is missing, in use or unusable.
pub fn truncate(path: &Path) -> Result<bool, Error> {
    let Some((_lock, log, checkpoint)) = inspect(path)?.filter(|(_, log, _)| log.is_damaged())
    else {
        return Ok(false);
    };
    log.open(&checkpoint, Loss::Accepted).map(|_| true)
}

/// Locks a directory and reads its log; `None` if it has none in the current format.
fn inspect(path: &Path) -> Result<Option<(DataDir, ScannedLog, Meta)>, Error> {
    let unreadable = |source: io::Error| Error::ReadLog {
        path: path.to_owned(),
        source,
    };
    let dir = DataDir::open_existing(path)?;
    let folder = dir.folder();
    if stored::occupant(&*folder).map_err(unreadable)? != Occupant::Note {
        return Ok(None);
    }
    let log = ScannedLog::read(folder.clone(), 0, Options::default().segment_bytes)
        .map_err(unreadable)?;
    let (_, checkpoint) = CheckpointStore::open(folder, log.purged().as_ref(), &mut Nothing)?;
    Ok(Some((dir, log, checkpoint)))
}
