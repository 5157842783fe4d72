//! Keeps a checkpoint on another file system until the log that it replaces has been deleted.
//!
//! A symbolic link, which needs no block of the full disk, has the checkpoint's name meanwhile. A
//! start after a crash therefore finds the checkpoint. Every function blocks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

use super::file::Checkpoint;
use super::format;
use super::incoming::{Unfinished, final_name};
use super::store::{CheckpointStore, StoredCheckpoint};
use crate::machine::CheckpointWriter;
use crate::types::Meta;

/// The beginning of the names of spilled checkpoints.
const PREFIX: &str = "callboard-";

/// The directories to try; those that are more likely to survive a power failure come first.
pub(crate) fn spill_directories() -> impl Iterator<Item = PathBuf> {
    let chosen = std::env::var_os("TMPDIR")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    chosen
        .into_iter()
        .chain(["/var/tmp", "/tmp", "/dev/shm"].map(PathBuf::from))
}

impl CheckpointStore {
    /// Writes a checkpoint into `directory` because the disk of the data directory is full. A
    /// symbolic link in the data directory makes it the newest checkpoint.
    ///
    /// `room` is the number of bytes that deleting the log and the previous checkpoint will free. A
    /// longer checkpoint could not be moved back, and fails with [`io::ErrorKind::FileTooLarge`].
    pub(crate) fn spill(
        &self,
        meta: Meta,
        state: CheckpointWriter,
        directory: &Path,
        room: u64,
    ) -> io::Result<()> {
        let folder = self.folder().ok_or(io::ErrorKind::Unsupported)?;

        // The name is short so that the link needs no block of the full disk: ext4 stores a target
        // of up to 59 bytes in the inode.
        let path = directory.join(format!(
            "{PREFIX}{:016x}",
            uuid::Uuid::new_v4().as_u64_pair().1
        ));
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;

        let name = final_name(&meta);
        let linked = format::write(&file, &meta, state).and_then(|len| {
            if len > room {
                let reason = format!(
                    "a checkpoint needs {len} bytes, and deleting the log would free only {room}"
                );
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
            }

            // The file and its name are durable before a link refers to them.
            file.sync_all()?;
            File::open(directory)?.sync_all()?;
            symlink(&path, folder.path().join(&name))
        });
        if linked.is_err() {
            return linked.and(fs::remove_file(&path));
        }

        // The caller deletes the log next, so the link must survive a power failure.
        folder.sync()?;
        self.put(StoredCheckpoint {
            meta,
            checkpoint: Checkpoint::open(&folder, &name)?,
        });
        Ok(())
    }

    /// The path of the newest checkpoint, if it is spilled.
    pub(crate) fn spilled(&self) -> Option<PathBuf> {
        let target =
            fs::read_link(self.folder()?.path().join(final_name(&self.newest()?.0))).ok()?;
        target
            .file_name()?
            .to_str()?
            .starts_with(PREFIX)
            .then_some(target)
    }

    /// Moves a spilled checkpoint into the data directory.
    pub(crate) fn move_back(&self) -> io::Result<()> {
        let (Some(path), Some(folder), Some((meta, spilled))) =
            (self.spilled(), self.folder(), self.newest())
        else {
            return Ok(());
        };

        let copied = Unfinished::create(&folder, &self.serial).and_then(|mut unfinished| {
            io::copy(&mut spilled.reader(), &mut unfinished)?;
            unfinished.finish(&meta)
        });
        let checkpoint = copied.map_err(|error| {
            let advice = "keep that file, free some space and start again";
            io::Error::new(
                error.kind(),
                format!(
                    "moving the checkpoint back from {}: {error}; {advice}",
                    path.display()
                ),
            )
        })?;

        // The spilled file is removed only after its copy in the data directory is durable.
        self.put(StoredCheckpoint { meta, checkpoint });
        fs::remove_file(path)
    }
}
