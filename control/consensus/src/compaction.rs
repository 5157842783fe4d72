//! Frees the space of the log at a start, before the engine writes to it: when the disk is nearly
//! full, or the log is far above its bound. One checkpoint remains instead of two.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::storage::RaftLogStorage as _;
use openraft::{LogIdOptionExt as _, RaftSnapshotBuilder as _};
use tracing::{info, warn};

use crate::checkpoint::{CheckpointStore, spill_directories};
use crate::error::Error;
use crate::folder::unblock;
use crate::log::LogStore;
use crate::options::Options;
use crate::state::State;

/// Frees disk space at a start, by replacing the log with one checkpoint. It acts only if the log
/// is too long, the disk is nearly full, or an earlier start left a checkpoint on another disk.
/// `state` has applied the committed entries.
pub(crate) async fn compact(log: &LogStore, state: &State, options: &Options) -> Result<(), Error> {
    let checkpoints = &state.checkpoints;
    let Some(folder) = checkpoints.folder() else {
        return Ok(());
    };
    let unusable = |source| Error::DataDir {
        path: folder.path().to_owned(),
        source,
    };

    // A running node keeps the log back to the older of two checkpoints, so twice the distance
    // between checkpoints is its usual maximum.
    let bound = options
        .log_bytes_max(checkpoints.newest_len())
        .saturating_mul(2);
    let is_long = state.applied.bytes.load(Ordering::Relaxed) > bound;
    let is_full = folder.free_bytes().is_some_and(|free| free < bound);
    if !is_long && !is_full && checkpoints.spilled().is_none() {
        return Ok(());
    }

    // First free what the existing checkpoint covers, which makes room for a new one.
    trim(log, checkpoints).await.map_err(unusable)?;
    if state.last() == checkpoints.covered() {
        return Ok(());
    }

    // On a full disk the checkpoint goes to another directory, until the log has made room.
    let written = match state.freeze().build_snapshot().await {
        Err(_) if is_full && options.data_dir.is_some() => spill(log, state).await,
        written => written.map(drop),
    };
    // A failed checkpoint does not stop the start, because the log is still intact.
    if let Err(error) = written {
        warn!(
            error = &error as &dyn std::error::Error,
            "compacting the log failed; free some space on its disk"
        );
        return Ok(());
    }

    // The new checkpoint is durable, so the log that it replaces may go.
    trim(log, checkpoints).await.map_err(unusable)?;
    state.applied.bytes.store(0, Ordering::Relaxed);
    info!(free_bytes = folder.free_bytes(), "compacted the log");
    Ok(())
}

/// Deletes all that the newest checkpoint replaces.
async fn trim(log: &LogStore, checkpoints: &Arc<CheckpointStore>) -> io::Result<()> {
    let (Some(covered), Some(folder)) = (checkpoints.covered(), checkpoints.folder()) else {
        return Ok(());
    };
    // The last process may have been killed before the name of the checkpoint was durable.
    unblock(checkpoints.folder(), move || folder.sync()).await??;

    // The log goes first: a spilled checkpoint needs its space to move back.
    log.clone().purge(covered).await?;
    log.free_space().await?;
    let store = Arc::clone(checkpoints);
    unblock(checkpoints.folder(), move || {
        store.keep_newest(1).and_then(|()| store.move_back())
    })
    .await?
}

/// Writes a checkpoint to the first other file system that has room for it.
async fn spill(log: &LogStore, state: &State) -> io::Result<()> {
    let mut failures = Vec::new();
    for directory in spill_directories() {
        let (meta, writer) = state.freeze().into_parts()?;
        let log = log.clone();
        let store = Arc::clone(&state.checkpoints);
        let shown = directory.display().to_string();
        let write = move || {
            let room = log.bytes_before(meta.last_log_id.next_index())? + store.newest_len();
            store.spill(meta, writer, &directory, room)
        };

        match unblock(state.checkpoints.folder(), write).await? {
            Ok(()) => {
                warn!(
                    directory = shown,
                    "the disk is full; keeping a checkpoint elsewhere while the log is deleted"
                );
                return Ok(());
            }
            // It would not fit back into the data directory, wherever it is written.
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => return Err(error),
            Err(error) => failures.push(format!("{shown}: {error}")),
        }
    }
    Err(io::Error::other(format!(
        "no directory has room for a checkpoint: {}",
        failures.join("; ")
    )))
}
