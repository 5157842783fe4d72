//! The data directory: its lock, and deleting its log or setting it aside.
//!
//! One process at a time may use a directory. The content of the files is not this module's
//! concern.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::Error;
use crate::file_names::{LOG, is_log_or_checkpoint};
use crate::folder::{Folder, SystemFolder};

/// The directory for a log and checkpoints that were set aside.
pub const OUTDATED: &str = "outdated";

/// A directory locked by this process. Dropping it releases the lock.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// Locked while it is open. The system releases the lock when the process dies.
    _lock: File,
}

impl DataDir {
    /// Creates the directory if needed and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        let unusable = |source| Error::DataDir {
            path: path.to_owned(),
            source,
        };
        fs::create_dir_all(path).map_err(unusable)?;

        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join("lock"))
            .map_err(unusable)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(Error::DataDirLocked {
                    path: path.to_owned(),
                });
            }
            Err(TryLockError::Error(source)) => return Err(unusable(source)),
        }

        // An existing lock file does not prove that new files can be created.
        sync_dir(path).map_err(unusable)?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// Locks a directory in which a node has run.
    pub(crate) fn open_existing(path: &Path) -> Result<Self, Error> {
        fs::metadata(path.join("lock")).map_err(|source| Error::DataDir {
            path: path.to_owned(),
            source,
        })?;
        Self::open(path)
    }

    /// Whether the directory contains a log.
    pub(crate) fn has_log(path: &Path) -> bool {
        path.join(LOG).exists()
    }

    /// Deletes the log and the checkpoints.
    pub(crate) fn delete_log(&self) -> io::Result<()> {
        // Delete this file first, so that the others do not count as a log if this is interrupted.
        if Self::has_log(&self.path) {
            fs::remove_file(self.path.join(LOG))?;
            sync_dir(&self.path)?;
        }
        delete_own_files(&self.path)?;
        sync_dir(&self.path)
    }

    /// Moves the log and the checkpoints into a subdirectory, replacing earlier ones, and returns
    /// its path. The node that starts next is a new one.
    pub(crate) fn set_aside(&self) -> io::Result<PathBuf> {
        let aside = self.path.join(OUTDATED);
        fs::create_dir_all(&aside)?;
        delete_own_files(&aside)?;
        fs::set_permissions(&aside, fs::metadata(&self.path)?.permissions())?;

        for name in own_files(&self.path)? {
            fs::rename(self.path.join(&name), aside.join(name))?;
        }

        sync_dir(&aside)?;
        sync_dir(&self.path)?;
        Ok(aside)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// Access to its files.
    pub(crate) fn folder(&self) -> Arc<dyn Folder> {
        Arc::new(SystemFolder(self.path()))
    }
}

/// The names of the log's files and the checkpoints in a directory.
fn own_files(path: &Path) -> io::Result<Vec<String>> {
    Ok(SystemFolder(path.to_owned())
        .list()?
        .into_iter()
        .filter(|name| is_log_or_checkpoint(name))
        .collect())
}

fn delete_own_files(path: &Path) -> io::Result<()> {
    own_files(path)?
        .iter()
        .try_for_each(|name| fs::remove_file(path.join(name)))
}

/// Makes the file names in a directory durable: without it a renamed file may be missing after a
/// power failure.
fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_taken_once_and_free_again_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/folder");
        let held = DataDir::open(&path).unwrap();
        let Err(Error::DataDirLocked { path: named }) = DataDir::open(&path) else {
            panic!("taken twice")
        };
        assert_eq!(named, path);
        drop(held);
        DataDir::open(&path).unwrap();
    }

    #[test]
    fn a_file_in_the_way_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, b"").unwrap();
        assert!(
            matches!(DataDir::open(&path), Err(Error::DataDir { path: named, .. }) if named == path)
        );
    }

    #[test]
    fn files_of_an_operator_are_neither_moved_nor_deleted() {
        let own = [
            "log.redb",
            "log-0000000001.wal",
            "log-0000000002.wal.damaged",
            "state-00000000000000000003.bad",
            "state-00000000000000000007.ckpt",
            "state-0.tmp",
        ];
        let others = [
            "log-20261228.wal",
            "log-notes.meta",
            "state-backup.snap",
            "state-00000000000000000007.ckpt.bak",
            "state-copy.ckpt",
            "state-export.tmp",
        ];
        let write = |path: &Path| {
            own.iter()
                .chain(&others)
                .for_each(|name| fs::write(path.join(name), "").unwrap());
        };
        let count = |path: &Path, names: &[&str]| {
            names.iter().filter(|name| path.join(name).exists()).count()
        };
        let counts = |path: &Path| (count(path, &own), count(path, &others));
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        write(dir.path());
        let aside = data.set_aside().unwrap();
        assert_eq!((counts(dir.path()), counts(&aside)), ((0, 6), (6, 0)));
        write(&aside);
        data.set_aside().unwrap();
        assert_eq!(counts(&aside), (0, 6));
        write(dir.path());
        data.delete_log().unwrap();
        assert_eq!(counts(dir.path()), (0, 6));
    }
}
