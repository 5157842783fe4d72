//! Access to the files of the log and the checkpoints. A simulation supplies a [`Folder`] of its
//! own.

use std::fmt::Debug;
use std::os::unix::fs::{FileExt, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// A directory without subdirectories. Creating, renaming or removing a file may be lost in a power
/// failure until [`Folder::sync`] returns.
pub trait Folder: Debug + Send + Sync + 'static {
    /// The directory's path, for messages.
    fn path(&self) -> &Path;
    /// The names of its files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Creates or empties a file that only its owner can read.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Renames a file, replacing any file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a name. An open file stays readable.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the directory entries durable.
    fn sync(&self) -> io::Result<()>;
    /// The free space of the disk in bytes, if it is known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
    /// `None` if calls block, and therefore need a thread. Otherwise they return at once, and the
    /// caller waits for this simulated latency before its next operation.
    fn latency(&self) -> Option<Duration> {
        None
    }
}

/// An open file. Any part of a write may be lost in a power failure until [`File::sync`] returns.
pub trait File: Debug + Send + Sync + 'static {
    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Reads up to `into.len()` bytes; 0 at the end.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;
    /// Writes all bytes.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Sets the length.
    fn truncate(&self, size: u64) -> io::Result<()>;
    /// Makes content and length durable.
    fn sync(&self) -> io::Result<()>;
}

/// A directory of the operating system.
#[derive(Debug)]
pub(crate) struct SystemFolder(pub(crate) PathBuf);

impl Folder for SystemFolder {
    fn path(&self) -> &Path {
        &self.0
    }

    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.0)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(
            fs::File::options()
                .read(true)
                .write(true)
                .open(self.0.join(name))?,
        ))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let path = self.0.join(name);
        Ok(Arc::new(
            fs::File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(path)?,
        ))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        fs::File::open(&self.0)?.sync_all()
    }

    fn free_bytes(&self) -> Option<u64> {
        rustix::fs::statvfs(&self.0)
            .ok()
            .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

impl File for fs::File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        FileExt::read_at(self, into, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Reads or writes a file sequentially. Several cursors may use one file at once.
#[derive(Debug)]
pub struct Cursor {
    /// The file.
    pub file: Arc<dyn File>,
    /// The position of the next byte.
    pub offset: u64,
}

impl io::Read for Cursor {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(self.offset, into)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl io::Write for Cursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_at(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Opens a file; `None` if there is none.
pub(crate) fn find(folder: &dyn Folder, name: &str) -> io::Result<Option<Arc<dyn File>>> {
    match folder.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Does work on the files of a directory without blocking the runtime. That holds without a
/// directory too: encoding a large state takes as long in memory as it does for a file.
pub(crate) async fn unblock<T: Send + 'static>(
    folder: Option<Arc<dyn Folder>>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let Some(latency) = folder.and_then(|folder| folder.latency()) else {
        return tokio::task::spawn_blocking(work)
            .await
            .map_err(io::Error::other);
    };
    tokio::time::sleep(latency).await;
    Ok(work())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_without_a_directory_leaves_the_runtime_free() {
        let (sender, receiver) = std::sync::mpsc::channel();
        // The runtime has one thread, so this task runs only if the work below does not hold it.
        tokio::spawn(async move { sender.send(()) });

        let work = move || receiver.recv_timeout(Duration::from_secs(20));
        assert_eq!(unblock(None, work).await.unwrap(), Ok(()));
    }
}
