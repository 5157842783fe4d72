//! The checkpoints of one node, in a directory, or in memory for a node without one.
//!
//! Two are kept, so that a damaged newest one is no loss: the log is purged only up to the older
//! one (`maintenance` asks [`CheckpointStore::purge_upto`]), so the older one and the log still
//! rebuild the state.

use std::io::{self, BufWriter, Read};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use openraft::LogIdOptionExt;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::file::{Checkpoint, Source};
use super::format;
use super::incoming::{Destination, Incoming, Unfinished};
use crate::error::Error;
use crate::file_names::{damaged_checkpoint_name, is_checkpoint, is_unfinished_checkpoint};
use crate::folder::Folder;
use crate::machine::{CheckpointWriter, Machine};
use crate::types::{LogId, Meta};

/// How many checkpoints are kept.
const KEEP: usize = 2;
/// The maximum size of a checkpoint that is received into memory. One received into a directory is
/// limited by the disk only.
const MEMORY_MAX: u64 = 4 << 30;

/// One kept checkpoint.
#[derive(Clone)]
pub(super) struct StoredCheckpoint {
    pub(super) meta: Meta,
    pub(super) checkpoint: Checkpoint,
}

/// The checkpoints of this node.
pub(crate) struct CheckpointStore {
    folder: Option<Arc<dyn Folder>>,
    /// Newest first.
    kept: Mutex<Vec<StoredCheckpoint>>,
    /// Numbers the names of unfinished files.
    pub(super) serial: AtomicU64,
    /// Locked while a checkpoint is written. True once no further one may be written.
    closed: Mutex<bool>,
}

impl CheckpointStore {
    /// Creates a store in memory, which is lost when the process ends.
    pub(crate) fn in_memory() -> Self {
        Self {
            folder: None,
            kept: Mutex::default(),
            serial: AtomicU64::new(0),
            closed: Mutex::new(false),
        }
    }

    /// Finds the newest readable checkpoint in a directory, restores the machine from it, and
    /// returns what it covers. `purged` is the last entry removed from the log: a checkpoint
    /// older than that is useless.
    ///
    /// # Errors
    /// When no checkpoint covers the purged entries, when one is refused, or when the directory
    /// cannot be read.
    pub(crate) fn open(
        folder: Arc<dyn Folder>,
        purged: Option<&LogId>,
        machine: &mut dyn Machine,
    ) -> Result<(Self, Meta), Error> {
        let unusable = |source| Error::DataDir {
            path: folder.path().to_owned(),
            source,
        };

        // The names come newest first. The first intact checkpoint restores the machine; older ones
        // are kept as its fallback.
        let mut kept: Vec<StoredCheckpoint> = Vec::new();
        for name in list_and_clean(&*folder).map_err(unusable)? {
            let path = folder.path().join(&name);
            let readable = Checkpoint::open(&folder, &name)
                .and_then(|checkpoint| Ok((checkpoint.verify()?, checkpoint)));
            let (layout, checkpoint) = match readable {
                Ok(found) => found,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    warn!(
                        path = %path.display(),
                        error = &error as &dyn std::error::Error,
                        "damaged checkpoint renamed to *.bad; trying an older one"
                    );
                    folder
                        .rename(&name, &damaged_checkpoint_name(&name))
                        .map_err(unusable)?;
                    continue;
                }
                Err(source) => return Err(Error::DataDir { path, source }),
            };

            if kept.is_empty() {
                let leaves_gap_before_log =
                    layout.meta.last_log_id.next_index() < purged.cloned().next_index();
                if leaves_gap_before_log {
                    break;
                }

                // An intact file that the machine refuses is not damage: falling back to an older
                // checkpoint would silently undo writes that a newer version acknowledged.
                checkpoint
                    .feed(&layout, machine)
                    .map_err(|source| Error::RestoreCheckpoint {
                        path: path.clone(),
                        source,
                    })?;
                info!(path = %path.display(), "state restored from checkpoint");
            }
            kept.push(StoredCheckpoint {
                meta: layout.meta,
                checkpoint,
            });
        }

        // Without a checkpoint, only a complete log can rebuild the state.
        let meta = match (kept.first(), purged) {
            (Some(newest), _) => newest.meta.clone(),
            (None, None) => Meta::default(),
            (None, Some(purged)) => {
                return Err(Error::CheckpointsLost {
                    path: folder.path().to_owned(),
                    purged: purged.index(),
                });
            }
        };
        let checkpoints = Self {
            folder: Some(folder),
            kept: Mutex::new(kept),
            serial: AtomicU64::new(0),
            closed: Mutex::new(false),
        };
        Ok((checkpoints, meta))
    }

    /// The newest checkpoint.
    pub(crate) fn newest(&self) -> Option<(Meta, Checkpoint)> {
        self.kept
            .lock()
            .first()
            .map(|kept| (kept.meta.clone(), kept.checkpoint.clone()))
    }

    /// The last entry that the newest checkpoint covers.
    pub(crate) fn covered(&self) -> Option<LogId> {
        self.kept.lock().first()?.meta.last_log_id
    }

    /// Deletes all but the newest `count` checkpoints. Blocks.
    pub(crate) fn keep_newest(&self, count: usize) -> io::Result<()> {
        let mut kept = self.kept.lock();
        let count = count.min(kept.len());
        let gone = kept.split_off(count);
        drop(kept);
        for old in gone.iter().rev() {
            if let Source::File { folder, name, .. } = &old.checkpoint.source {
                folder.remove(name)?;
                folder.sync()?;
            }
        }
        Ok(())
    }

    /// The length of the newest checkpoint, 0 without one.
    pub(crate) fn newest_len(&self) -> u64 {
        self.kept
            .lock()
            .first()
            .map_or(0, |kept| kept.checkpoint.len)
    }

    /// The last log entry that no kept checkpoint needs, if there are enough checkpoints.
    pub(crate) fn purge_upto(&self) -> Option<u64> {
        let kept = self.kept.lock();
        if kept.len() < KEEP {
            return None;
        }
        kept.last()?.meta.last_log_id.index()
    }

    /// The directory of the checkpoints, unless they are in memory.
    pub(crate) fn folder(&self) -> Option<Arc<dyn Folder>> {
        self.folder.clone()
    }

    /// Writes a checkpoint and makes it the newest. Blocks.
    pub(crate) fn write(&self, meta: Meta, state: CheckpointWriter) -> io::Result<Checkpoint> {
        let _writing = self.lock_for_writing()?;

        let checkpoint = match &self.folder {
            None => {
                let mut bytes = Vec::new();
                format::write(&mut bytes, &meta, state)?;
                Checkpoint {
                    len: bytes.len() as u64,
                    source: Source::Memory(Arc::new(bytes)),
                }
            }
            Some(folder) => {
                let mut unfinished = Unfinished::create(folder, &self.serial)?;
                let mut to = BufWriter::with_capacity(256 << 10, &mut unfinished);
                format::write(&mut to, &meta, state)?;
                drop(to);
                unfinished.finish(&meta)?
            }
        };

        self.put(StoredCheckpoint {
            meta,
            checkpoint: checkpoint.clone(),
        });
        Ok(checkpoint)
    }

    /// Restores the machine from a checkpoint of another node and keeps it as the only one, because
    /// the log continues after it. Blocks. After an error the old checkpoints are kept, but the
    /// machine may have the new state.
    pub(crate) fn install(&self, from: &Checkpoint, machine: &mut dyn Machine) -> io::Result<Meta> {
        let _writing = self.lock_for_writing()?;
        let meta = from.restore(machine)?;

        let checkpoint = match &self.folder {
            None => {
                let mut bytes = Vec::new();
                from.reader().read_to_end(&mut bytes)?;
                Checkpoint {
                    len: from.len,
                    source: Source::Memory(Arc::new(bytes)),
                }
            }
            Some(folder) => {
                let mut unfinished = Unfinished::create(folder, &self.serial)?;
                io::copy(&mut from.reader(), &mut unfinished)?;
                unfinished.finish(&meta)?
            }
        };

        // The old files are deleted only after the new one is durable. One with the same index had
        // the same name, and has just been replaced.
        let old = std::mem::take(&mut *self.kept.lock());
        self.put(StoredCheckpoint {
            meta: meta.clone(),
            checkpoint,
        });
        old.iter()
            .filter(|old| old.meta.last_log_id.index() != meta.last_log_id.index())
            .for_each(remove);
        Ok(meta)
    }

    /// Keeps other writes and [`Self::close`] waiting. Fails if the store is closed.
    fn lock_for_writing(&self) -> io::Result<parking_lot::MutexGuard<'_, bool>> {
        let closed = self.closed.lock();
        if *closed {
            return Err(io::Error::new(
                io::ErrorKind::BrokenPipe,
                "the node is shutting down",
            ));
        }
        Ok(closed)
    }

    /// Waits for a write under way and refuses further ones. Blocks.
    pub(crate) fn close(&self) {
        *self.closed.lock() = true;
    }

    /// Begins to receive a checkpoint of `len` bytes from another node.
    pub(crate) fn receive(&self, len: u64) -> io::Result<Incoming> {
        let to = match &self.folder {
            Some(folder) => Destination::File(Unfinished::create(folder, &self.serial)?),
            None if len > MEMORY_MAX => {
                return Err(io::Error::other("the checkpoint is too long for memory"));
            }
            None => Destination::Memory(Vec::new()),
        };
        Ok(Incoming { to, left: len, len })
    }

    pub(super) fn put(&self, new: StoredCheckpoint) {
        let mut kept = self.kept.lock();
        // A checkpoint of the same entry has the same file name and has replaced the old file.
        kept.retain(|old| old.meta.last_log_id != new.meta.last_log_id);
        kept.insert(0, new);
        kept.sort_by_key(|kept| std::cmp::Reverse(kept.meta.last_log_id));

        let keep = KEEP.min(kept.len());
        let gone = kept.split_off(keep);
        // Deleting a large file takes long, and every write waits for this lock.
        drop(kept);
        gone.iter().for_each(remove);
    }
}

/// Lists checkpoints, newest first, and removes the unfinished files of an interrupted process.
fn list_and_clean(folder: &dyn Folder) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for name in folder.list()? {
        if is_checkpoint(&name) {
            found.push(name);
        } else if is_unfinished_checkpoint(&name) {
            folder.remove(&name)?;
        }
    }
    found.sort_unstable_by(|a, b| b.cmp(a));
    Ok(found)
}

fn remove(old: &StoredCheckpoint) {
    let Source::File { folder, name, .. } = &old.checkpoint.source else {
        return;
    };
    if let Err(error) = folder.remove(name) {
        let path = folder.path().join(name);
        warn!(
            path = %path.display(),
            error = &error as &dyn std::error::Error,
            "could not delete an old checkpoint; delete it by hand"
        );
    }
}
