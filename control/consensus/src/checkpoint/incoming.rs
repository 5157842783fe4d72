//! Checkpoint files that are not complete yet: being written by this node, or received from the
//! leader.
//!
//! A file is written under a temporary name, synced, renamed, and the directory synced: a final
//! name always means a whole file.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::LogIdOptionExt;

use super::file::{Checkpoint, Source};
use crate::file_names::{checkpoint_name, unfinished_checkpoint_name};
use crate::folder::{Cursor, Folder};
use crate::types::Meta;

/// How many bytes are written between two syncs. A sync of the log waits for one that is under way
/// on the same disk.
const SYNC_BYTES: u64 = 2 << 20;

/// The name of a complete checkpoint.
pub(super) fn final_name(meta: &Meta) -> String {
    checkpoint_name(meta.last_log_id.index().unwrap_or(0))
}

/// A checkpoint being received.
pub(crate) struct Incoming {
    pub(super) to: Destination,
    pub(super) left: u64,
    pub(super) len: u64,
}

pub(super) enum Destination {
    File(Unfinished),
    Memory(Vec<u8>),
}

impl Incoming {
    /// Adds the next bytes. Blocks.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.left = self.left.checked_sub(bytes.len() as u64).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "more bytes than announced")
        })?;
        match &mut self.to {
            Destination::File(unfinished) => unfinished.write_all(bytes),
            Destination::Memory(memory) => {
                memory.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    /// The directory being written to; `None` for a checkpoint in memory.
    pub(crate) fn folder(&self) -> Option<Arc<dyn Folder>> {
        match &self.to {
            Destination::File(unfinished) => Some(Arc::clone(&unfinished.folder)),
            Destination::Memory(_) => None,
        }
    }

    /// Verifies the received bytes. Blocks. Dropping the returned guard removes the temporary file.
    pub(crate) fn finish(self) -> io::Result<(Meta, Checkpoint, Guard)> {
        if self.left > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "fewer bytes than announced",
            ));
        }

        let (checkpoint, guard) = match self.to {
            Destination::Memory(bytes) => (
                Checkpoint {
                    len: self.len,
                    source: Source::Memory(Arc::new(bytes)),
                },
                Guard(None),
            ),
            Destination::File(unfinished) => (
                Checkpoint::open(&unfinished.folder, &unfinished.name)?,
                Guard(Some(unfinished)),
            ),
        };

        let meta = checkpoint.verify()?.meta;
        Ok((meta, checkpoint, guard))
    }
}

/// Removes a received file after it has been installed or abandoned.
pub(crate) struct Guard(#[expect(dead_code, reason = "held for its drop")] Option<Unfinished>);

/// A file under a temporary name, removed on drop unless finished.
pub(crate) struct Unfinished {
    folder: Arc<dyn Folder>,
    name: String,
    to: Cursor,
    synced: u64,
}

impl Unfinished {
    pub(super) fn create(folder: &Arc<dyn Folder>, serial: &AtomicU64) -> io::Result<Self> {
        let name = unfinished_checkpoint_name(serial.fetch_add(1, Ordering::Relaxed));
        let to = Cursor {
            file: folder.create(&name)?,
            offset: 0,
        };
        Ok(Self {
            folder: Arc::clone(folder),
            name,
            to,
            synced: 0,
        })
    }

    /// Makes the file durable under its final name.
    pub(super) fn finish(self, meta: &Meta) -> io::Result<Checkpoint> {
        // The content is synced first, so that the final name never refers to a partial file.
        self.to.file.sync()?;
        let name = final_name(meta);
        self.folder.rename(&self.name, &name)?;
        self.folder.sync()?;
        Checkpoint::open(&self.folder, &name)
    }
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.to.offset - self.synced >= SYNC_BYTES {
            self.to.file.sync()?;
            self.synced = self.to.offset;
        }
        self.to
            .write(&bytes[..bytes.len().min(SYNC_BYTES as usize)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // Fails harmlessly when the file has been renamed.
        let _ = self.folder.remove(&self.name);
    }
}
