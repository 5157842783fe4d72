//! The data directory: its lock, its file names, and making a new name durable.
//!
//! One process at a time may use a directory. The content of the files is not this module's concern.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::Error;
use crate::folder::{Folder, SystemFolder};

/// The file that every directory with a log has.
pub(crate) const LOG: &str = "log.redb";
/// The beginning of the names of checkpoints.
pub(crate) const CHECKPOINT_PREFIX: &str = "state-";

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
        let unusable = |source| Error::DataDir { path: path.to_owned(), source };
        fs::create_dir_all(path).map_err(unusable)?;
        let lock =
            OpenOptions::new().write(true).create(true).truncate(false).open(path.join("lock")).map_err(unusable)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Error::DataDirLocked { path: path.to_owned() }),
            Err(TryLockError::Error(source)) => return Err(unusable(source)),
        }
        // An existing lock file does not prove that new files can be created.
        sync_dir(path).map_err(unusable)?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Locks a directory in which a node has run.
    pub(crate) fn open_existing(path: &Path) -> Result<Self, Error> {
        fs::metadata(path.join("lock")).map_err(|source| Error::DataDir { path: path.to_owned(), source })?;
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
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if is_of_log(&entry.file_name()) {
                fs::remove_file(entry.path())?;
            }
        }
        sync_dir(&self.path)
    }

    /// Moves the log and the checkpoints into a subdirectory, replacing its contents, and returns its path. The node
    /// that starts next is a new one.
    pub(crate) fn set_aside(&self) -> io::Result<PathBuf> {
        let aside = self.path.join(OUTDATED);
        if aside.exists() {
            fs::remove_dir_all(&aside)?;
        }
        fs::create_dir(&aside)?;
        fs::set_permissions(&aside, fs::metadata(&self.path)?.permissions())?;
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name();
            if is_of_log(&name) {
                fs::rename(entry.path(), aside.join(name))?;
            }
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

/// Whether a file belongs to a log of the current format. An operator's text logs may have the same name prefix.
pub(crate) fn is_log_file(name: &str) -> bool {
    name.starts_with("log-") && [".wal", ".meta", ".wal.damaged", "-redb.new"].iter().any(|end| name.ends_with(end))
}

/// Whether a file belongs to the log or is a checkpoint.
fn is_of_log(name: &OsStr) -> bool {
    name == LOG || name.to_str().is_some_and(|name| is_log_file(name) || name.starts_with(CHECKPOINT_PREFIX))
}

/// Makes the file names in a directory durable: without it a renamed file may be missing after a power failure.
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
        let Err(Error::DataDirLocked { path: named }) = DataDir::open(&path) else { panic!("taken twice") };
        assert_eq!(named, path);
        drop(held);
        DataDir::open(&path).unwrap();
    }

    #[test]
    fn a_file_in_the_way_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, b"").unwrap();
        assert!(matches!(DataDir::open(&path), Err(Error::DataDir { path: named, .. }) if named == path));
    }
}
