//! The journal of the local state: a file that records are appended to, by a thread that syncs once
//! for all that wait.

use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::mpsc;

use callboard_common::private_files;
use tokio::sync::oneshot;
use tracing::warn;

use super::record::{Record, current_lines};

/// The file is examined when it has grown by this factor, and to at least this many bytes. It is
/// compacted if that halves it.
const GROWTH: u64 = 4;
const COMPACT_MIN: u64 = 1 << 20;
/// Lines are written in pieces of about this size, so that many need little memory.
const PIECE_BYTES: usize = 32 << 10;
/// Zeros written ahead of the lines, so that a sync within that space need not wait for the journal
/// of the file system.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// The zeros that are kept ahead of the lines, so that a host can be drained when its disk is full.
const RESERVE_BYTES: u64 = 128 << 10;

/// The space that records may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Space {
    /// They are refused unless the reserve is complete.
    Spare,
    /// They may use up the reserve.
    Reserve,
}

/// The kind of failure that a record survives once it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Survives {
    Kill,
    PowerFailure,
}

/// The handle. The thread ends with it.
pub(super) struct Journal(mpsc::Sender<Append>);

/// Records that wait. Each belongs to a request that waits too, which bounds the queue.
struct Append {
    records: Vec<Record>,
    survives: Survives,
    space: Space,
    done: oneshot::Sender<io::Result<()>>,
}

impl Journal {
    /// Continues a file after its first `length` bytes.
    pub(super) fn open(path: PathBuf, length: u64) -> io::Result<Journal> {
        let (sender, queue) = mpsc::channel();
        let mut writer = Writer {
            path,
            file: None,
            length,
            allocated: length,
            compact_at: COMPACT_MIN,
        };
        writer.prepare();
        std::thread::Builder::new()
            .name("local-state".into())
            .spawn(move || {
                while let Ok(first) = queue.recv() {
                    writer.append(std::iter::once(first).chain(queue.try_iter()).collect());
                }
            })?;
        Ok(Journal(sender))
    }

    /// Appends records, in the order of the calls, whether or not the result is awaited.
    pub(super) fn append(
        &self,
        records: Vec<Record>,
        survives: Survives,
        space: Space,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let (done, result) = oneshot::channel();
        // Without the thread, `done` is dropped, which the result shows.
        let _ = self.0.send(Append {
            records,
            survives,
            space,
            done,
        });
        async { result.await.map_err(io::Error::other)? }
    }
}

struct Writer {
    path: PathBuf,
    /// `None` after a failure, which may have left a part of a line.
    file: Option<File>,
    length: u64,
    /// The length of the file, including the zeros written ahead.
    allocated: u64,
    compact_at: u64,
}

impl Writer {
    /// Writes a group of requests together, with at most one sync.
    fn append(&mut self, mut group: Vec<Append>) {
        if let Err(error) = self.fill_reserve() {
            let refused = group.extract_if(.., |append| append.space == Space::Spare);
            acknowledge(refused.collect(), Some(&error));
        }

        // A written line survives a kill, so only the other requests wait for the sync.
        let written = self.write(group.iter().flat_map(|append| &append.records));
        let (unsynced, synced): (Vec<_>, Vec<_>) = group
            .into_iter()
            .partition(|one| one.survives == Survives::Kill);
        acknowledge(unsynced, written.as_ref().err());
        if !synced.is_empty() {
            acknowledge(synced, written.and_then(File::sync_data).as_ref().err());
        }

        if self.length >= self.compact_at {
            if let Err(error) = self.compact() {
                warn!(
                    error = &error as &dyn std::error::Error,
                    "could not compact the local state; retrying later"
                );
            }
            self.compact_at = COMPACT_MIN.max(self.length * GROWTH);
            // A compacted file has no reserve.
            self.prepare();
        }
    }

    /// Fills the reserve before the disk is full.
    fn prepare(&mut self) {
        if let Err(error) = self.fill_reserve() {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not reserve disk space for the local state"
            );
        }
    }

    fn fill_reserve(&mut self) -> io::Result<()> {
        let file = self.take_file()?;
        let file = self.file.insert(file);
        while self.allocated < self.length + RESERVE_BYTES {
            file.write_all_at(&ZEROS, self.allocated)?;
            self.allocated += ZEROS.len() as u64;
        }
        Ok(())
    }

    /// The open file, or else the file without whatever follows its last whole line.
    fn take_file(&mut self) -> io::Result<File> {
        if let Some(file) = self.file.take() {
            return Ok(file);
        }
        let file = File::options().write(true).open(&self.path)?;
        // A compacted file is shorter.
        self.length = self.length.min(file.metadata()?.len());
        file.set_len(self.length)?;
        self.allocated = self.length;
        Ok(file)
    }

    fn write<'a>(&mut self, records: impl Iterator<Item = &'a Record>) -> io::Result<&File> {
        let file = self.take_file()?;
        let mut records = records.peekable();
        let mut lines = Vec::new();
        let mut end = self.length;
        while let Some(record) = records.next() {
            record.append_to(&mut lines);
            if lines.len() >= PIECE_BYTES || records.peek().is_none() {
                file.write_all_at(&lines, end)?;
                end += lines.len() as u64;
                lines.clear();
            }
        }

        self.length = end;
        self.allocated = self.allocated.max(end);
        Ok(self.file.insert(file))
    }

    /// Replaces the file by its current lines. They are copied one by one: the allocator would keep
    /// the memory of a buffer for the whole file.
    fn compact(&mut self) -> io::Result<()> {
        let file = File::open(&self.path)?;
        let Some(current) = current_lines(BufReader::new(&file))? else {
            return Err(io::Error::other(
                "the journal is damaged; the next start repairs it",
            ));
        };

        let length = current
            .iter()
            .map(|position| position.end - position.start)
            .sum();
        if length > self.length / 2 {
            // The state itself has grown.
            return Ok(());
        }

        // The open file is the one that is being replaced.
        self.file = None;
        private_files::replace_with(&self.path, |to| {
            let mut line = Vec::new();
            current.into_iter().try_for_each(|position| {
                line.resize((position.end - position.start) as usize, 0);
                file.read_exact_at(&mut line, position.start)?;
                to.write_all(&line)
            })
        })?;
        self.length = length;
        Ok(())
    }
}

fn acknowledge(group: Vec<Append>, error: Option<&io::Error>) {
    for append in group {
        let result = error.map_or(Ok(()), |error| {
            Err(io::Error::new(error.kind(), error.to_string()))
        });
        if let Err(Err(error)) = append.done.send(result) {
            warn!(
                error = &error as &dyn std::error::Error,
                "could not write to the local state"
            );
        }
    }
}
