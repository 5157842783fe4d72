//! The log's metadata: identity, vote, purged position and segments.
//!
//! Other nodes can send lost entries again, but not this node's identity or vote. The manifest is
//! therefore kept twice. The copies are written one after the other, so one of them is whole at any
//! time.

use std::io;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::record::{self, Position};
use crate::file_names::{END_MARK, MANIFESTS};
use crate::folder::{Cursor, File, Folder, find};
use crate::types::{LogId, Vote};

/// The format of the data directory, which is the first field of the manifest in every release.
const FORMAT: u32 = 2;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    format: u32,
    /// Tells the newer copy from the older one.
    serial: u64,
    pub(super) node_id: u64,
    /// A random number in the checksums of the segments.
    pub(super) salt: u64,
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// Whether there are other voters; `None` if only the checkpoint records that.
    pub(super) has_peers: Option<bool>,
    pub(super) repair: Repair,
    /// Where the first record begins.
    pub(super) start: Position,
    /// The end offset of each full segment, beginning with the segment of `start`. The next
    /// segment is the active one.
    pub(super) sealed: Vec<u64>,
}

/// The progress of a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Repair {
    /// The log has everything that this node acknowledged.
    None,
    /// The damaged end is being removed.
    Truncating,
    /// A leader has to send the removed entries again.
    Fetching,
}

impl Manifest {
    /// The manifest of an empty log.
    pub(super) fn new(node_id: u64) -> Self {
        Self {
            format: FORMAT,
            serial: 0,
            node_id,
            salt: uuid::Uuid::new_v4().as_u64_pair().1,
            vote: None,
            purged: None,
            has_peers: None,
            repair: Repair::None,
            start: Position {
                segment: 1,
                offset: 0,
            },
            sealed: Vec::new(),
        }
    }

    /// Reads the newer intact copy; `None` if neither is intact.
    pub(super) fn read(folder: &dyn Folder) -> io::Result<Option<Self>> {
        let copies = [
            read::<Self>(folder, MANIFESTS[0], 0)?,
            read(folder, MANIFESTS[1], 0)?,
        ];
        match copies.into_iter().flatten().max_by_key(|copy| copy.serial) {
            Some(Self { format, .. }) if format != FORMAT => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                format!("format {format} needs a newer release"),
            )),
            newest => Ok(newest),
        }
    }

    /// Replaces a copy that differs from this manifest as it was read. Call before the first
    /// [`Self::write`], which relies on the second copy while it replaces the first.
    pub(super) fn mend_copies(&self, folder: &dyn Folder) -> io::Result<()> {
        let mut differing = Vec::new();
        for name in MANIFESTS {
            match read::<Self>(folder, name, 0)? {
                // The process that wrote it may have been killed before its sync.
                Some(copy) if copy == *self => folder.open(name)?.sync()?,
                Some(_) => differing.push(name),
                None => {
                    let path = folder.path().join(name);
                    warn!(
                        path = %path.display(),
                        "a file of the log is damaged or incomplete; restoring it from its copy"
                    );
                    differing.push(name);
                }
            }
        }
        differing
            .into_iter()
            .try_for_each(|name| self.write_copy(folder, name))?;
        folder.sync()
    }

    /// Makes the manifest durable.
    pub(super) fn write(&mut self, folder: &dyn Folder) -> io::Result<()> {
        self.serial += 1;
        MANIFESTS
            .into_iter()
            .try_for_each(|name| self.write_copy(folder, name))
    }

    fn write_copy(&self, folder: &dyn Folder, name: &str) -> io::Result<()> {
        let mut bytes = Vec::new();
        record::encode(self, 0, &mut bytes)?;
        let file = find(folder, name)?.map_or_else(|| folder.create(name), Ok)?;
        file.write_at(0, &bytes)?;
        file.sync()
    }

    /// The segment that is appended to.
    pub(super) fn active(&self) -> u64 {
        self.start.segment + self.sealed.len() as u64
    }

    /// Forgets the records before a position.
    pub(super) fn start_at(&mut self, start: Position) {
        self.sealed
            .drain(..(start.segment - self.start.segment) as usize);
        self.start = start;
    }
}

/// A position up to which records are durable. It tells a damaged or missing end of the log from a
/// write that a crash interrupted.
///
/// The mark is written after every sync of a segment and before the acknowledgement, but not synced
/// itself: it is exact after the end of a process, and may be too low after a power failure.
pub(super) struct EndMark {
    file: Arc<dyn File>,
    salt: u64,
    buffer: Vec<u8>,
}

impl EndMark {
    /// The stored position; the lowest one if there is none.
    pub(super) fn read(folder: &dyn Folder, salt: u64) -> io::Result<Position> {
        Ok(read(folder, END_MARK, salt)?.unwrap_or_default())
    }

    pub(super) fn open(folder: &dyn Folder, salt: u64) -> io::Result<Self> {
        Ok(Self {
            file: find(folder, END_MARK)?.map_or_else(|| folder.create(END_MARK), Ok)?,
            salt,
            buffer: Vec::new(),
        })
    }

    pub(super) fn set(&mut self, end: Position) -> io::Result<()> {
        record::encode(&end, self.salt, &mut self.buffer)?;
        self.file.write_at(0, &self.buffer)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

/// Reads a file of one record; `None` if it is missing or damaged.
fn read<T: DeserializeOwned>(folder: &dyn Folder, name: &str, seed: u64) -> io::Result<Option<T>> {
    let Some(file) = find(folder, name)? else {
        return Ok(None);
    };
    Ok(record::decode(&mut Cursor { file, offset: 0 }, seed)?.map(|(content, _)| content))
}
