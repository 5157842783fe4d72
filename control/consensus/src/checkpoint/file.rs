//! A handle to one checkpoint, on disk or in memory: reads it, verifies it and feeds it to the
//! machine.

use std::io::{self, BufReader, Read};
use std::sync::Arc;

use super::format;
use crate::folder::{File, Folder};
use crate::machine::Machine;
use crate::types::{Meta, Types};

/// The engine's snapshot type: a checkpoint and its metadata.
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, Checkpoint>;

/// A handle to one checkpoint. The file stays readable through it even after it was removed.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoint {
    pub(crate) len: u64,
    pub(super) source: Source,
}

#[derive(Debug, Clone)]
pub(super) enum Source {
    File {
        folder: Arc<dyn Folder>,
        name: String,
        file: Arc<dyn File>,
    },
    Memory(Arc<Vec<u8>>),
}

impl Checkpoint {
    pub(super) fn open(folder: &Arc<dyn Folder>, name: &str) -> io::Result<Self> {
        let file = folder.open(name)?;
        Ok(Self {
            len: file.size()?,
            source: Source::File {
                folder: Arc::clone(folder),
                name: name.to_owned(),
                file,
            },
        })
    }

    /// Reads up to `buf.len()` bytes at an offset.
    pub(crate) fn read_at(&self, at: u64, buf: &mut [u8]) -> io::Result<usize> {
        match &self.source {
            Source::File { file, .. } => file.read_at(at, buf),
            Source::Memory(bytes) => {
                let from = bytes
                    .get(usize::try_from(at).unwrap_or(usize::MAX)..)
                    .unwrap_or(&[]);
                let n = from.len().min(buf.len());
                buf[..n].copy_from_slice(&from[..n]);
                Ok(n)
            }
        }
    }

    /// The checkpoint's directory; `None` if it is in memory.
    pub(crate) fn folder(&self) -> Option<Arc<dyn Folder>> {
        match &self.source {
            Source::File { folder, .. } => Some(Arc::clone(folder)),
            Source::Memory(_) => None,
        }
    }

    pub(super) fn reader(&self) -> impl Read + '_ {
        BufReader::with_capacity(256 << 10, At { of: self, at: 0 })
    }

    /// Verifies the whole checkpoint.
    pub(crate) fn verify(&self) -> io::Result<format::Layout> {
        format::verify(&mut self.reader(), self.len)
    }

    /// Verifies the checkpoint, then passes the state to the machine.
    pub(super) fn restore(&self, machine: &mut dyn Machine) -> io::Result<Meta> {
        let layout = self.verify()?;
        self.feed(&layout, machine)?;
        Ok(layout.meta)
    }

    pub(super) fn feed(
        &self,
        layout: &format::Layout,
        machine: &mut dyn Machine,
    ) -> io::Result<()> {
        let state = BufReader::with_capacity(
            256 << 10,
            At {
                of: self,
                at: layout.state_at,
            },
        );
        machine.restore(&mut state.take(layout.state_len))
    }
}

/// A reading position. Several readers may use one file at once.
struct At<'a> {
    of: &'a Checkpoint,
    at: u64,
}

impl Read for At<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.of.read_at(self.at, buf)?;
        self.at += n as u64;
        Ok(n)
    }
}
