//! Changes the files of the log. Every call blocks until its change is durable; after an error,
//! none may follow.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use openraft::EntryPayload;
use parking_lot::Mutex;
use tracing::warn;

use super::index::Index;
use super::manifest::{EndMark, Manifest, Repair};
use super::record::{self, Position, Record};
use super::scan::Scan;
use crate::file_names::{segment_name, segment_number};
use crate::folder::{File, Folder, find};
use crate::types::{Entry, LogId, Vote};

/// How far a segment is filled with zeros ahead of the records. A sync within that space changes no
/// metadata, and so does not wait for the journal of the file system.
const AHEAD_BYTES: u64 = 256 << 10;
/// Zeros are written in small pieces, because the system caches a large write as one unit and
/// visits all of it at a sync.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];
/// The maximum capacity that the encoding buffer keeps between records.
const BUFFER_MAX: usize = 256 << 10;

/// The open log.
pub(crate) struct Files {
    pub(super) folder: Arc<dyn Folder>,
    pub(super) manifest: Manifest,
    pub(super) index: Arc<Mutex<Index>>,
    /// The last entry when the log was opened.
    pub(super) last_at_open: Option<LogId>,
    /// The committed position when the log was opened.
    pub(super) committed_at_open: Option<LogId>,
    active: Arc<dyn File>,
    /// Where the next record goes.
    end: Position,
    /// The length of the active segment, zeros included.
    allocated: u64,
    segment_bytes: u64,
    mark: EndMark,
    buffer: Vec<u8>,
    /// Purged segments, oldest first, each with the reference count of its readers.
    garbage: VecDeque<(Range<u64>, Arc<()>)>,
}

impl Files {
    /// Starts an empty log.
    pub(super) fn create(
        folder: Arc<dyn Folder>,
        manifest: Manifest,
        segment_bytes: u64,
    ) -> io::Result<Self> {
        let scan = Scan {
            end: manifest.start,
            ..Scan::default()
        };
        let mut files = Self::resume(folder, manifest, scan, segment_bytes)?;
        files.manifest.write(&*files.folder)?;
        files.folder.sync()?;
        Ok(files)
    }

    /// Opens the log files for appending after the last intact record that `scan` found. Deletes
    /// the bytes after that record, and the segments that are not part of the log.
    pub(super) fn resume(
        folder: Arc<dyn Folder>,
        manifest: Manifest,
        scan: Scan,
        segment_bytes: u64,
    ) -> io::Result<Self> {
        let Scan {
            index,
            last,
            committed,
            end,
            ..
        } = scan;

        let name = segment_name(end.segment);
        let active = find(&*folder, &name)?.map_or_else(|| folder.create(&name), Ok)?;
        active.truncate(end.offset)?;
        // The process may have been killed before it synced the last record.
        active.sync()?;

        // The end mark states that all records before it are durable, so it is set after their
        // sync.
        let mut mark = EndMark::open(&*folder, manifest.salt)?;
        mark.set(end)?;
        mark.sync()?;

        // A crash may have left purged segments, or a new one that the manifest does not name.
        let live_segments = manifest.start.segment..=end.segment;
        for name in folder.list()? {
            if segment_number(&name).is_some_and(|number| !live_segments.contains(&number)) {
                folder.remove(&name)?;
            }
        }
        folder.sync()?;

        Ok(Self {
            folder,
            manifest,
            index: Arc::new(Mutex::new(index)),
            last_at_open: last,
            committed_at_open: committed,
            active,
            end,
            allocated: end.offset,
            segment_bytes,
            mark,
            buffer: Vec::new(),
            garbage: VecDeque::new(),
        })
    }

    /// Appends consecutive entries with one sync.
    pub(super) fn append(
        &mut self,
        entries: Vec<Entry>,
        committed: Option<LogId>,
    ) -> io::Result<()> {
        // The manifest repeats whether there are other voters, because a start must know that even
        // if the entry with the membership is damaged.
        let has_peers = entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(members) => {
                Some(members.voter_ids().any(|id| id != self.manifest.node_id))
            }
            _ => None,
        });
        if has_peers.is_some() && has_peers != self.manifest.has_peers {
            self.update(|manifest| manifest.has_peers = has_peers)?;
        }

        self.write(&Record::Append { committed, entries })
    }

    pub(super) fn truncate_after(&mut self, keep: Option<LogId>) -> io::Result<()> {
        self.write(&Record::TruncateAfter(keep))
    }

    pub(super) fn vote(&mut self, vote: Vote) -> io::Result<()> {
        #[cfg(feature = "bugs")]
        if crate::bugs::Bug::ForgottenVote.is_on() {
            return Ok(());
        }
        self.update(|manifest| {
            manifest.vote = Some(vote);
            if vote.leader_id.node_id != manifest.node_id {
                manifest.has_peers = Some(true);
            }
        })
    }

    /// Records that the repair is complete.
    pub(super) fn repaired(&mut self, has_peers: bool) -> io::Result<()> {
        self.update(|manifest| {
            manifest.repair = Repair::None;
            manifest.has_peers = Some(has_peers);
        })
    }

    /// Removes the entries up to and including the given entry. [`Self::delete_garbage`] frees
    /// their space.
    pub(super) fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.remove_before(upto.index + 1, self.manifest.purged.max(Some(upto)))
    }

    /// Removes all entries and the purged position. The identity and the vote stay.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.remove_before(u64::MAX, None)
    }

    fn remove_before(&mut self, first_kept: u64, purged: Option<LogId>) -> io::Result<()> {
        let (readers, start) = {
            let mut index = self.index.lock();
            (
                index.purge(first_kept),
                index.first().map_or(self.end, |(_, start)| start),
            )
        };

        // The segments become garbage only once the durable manifest has ceased to name them.
        let unused = self.manifest.start.segment..start.segment;
        self.update(|manifest| {
            manifest.purged = purged;
            manifest.start_at(start);
        })?;
        self.garbage.push_back((unused, readers));
        Ok(())
    }

    /// Deletes one purged segment, so that no write waits for many. Returns whether to call again.
    pub(super) fn delete_garbage(&mut self) -> bool {
        let unread = self
            .garbage
            .front_mut()
            .filter(|(_, readers)| Arc::strong_count(readers) == 1);
        let Some((segments, _)) = unread else {
            return false;
        };
        let Some(name) = segments.next().map(segment_name) else {
            self.garbage.pop_front();
            return true;
        };
        if let Err(error) = self.folder.remove(&name) {
            let error = &error as &dyn std::error::Error;
            warn!(
                file = name,
                error, "could not delete a purged log file; the next start tries again"
            );
        }
        true
    }

    /// Stores the committed position and the exact end.
    pub(super) fn close(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if committed != self.committed_at_open {
            self.append(Vec::new(), committed)?;
        }
        self.mark.sync()
    }

    pub(super) fn update(&mut self, change: impl FnOnce(&mut Manifest)) -> io::Result<()> {
        change(&mut self.manifest);
        self.manifest.write(&*self.folder)
    }

    /// Appends one record and syncs it.
    fn write(&mut self, record: &Record) -> io::Result<()> {
        if self.end.offset >= self.segment_bytes {
            self.start_segment()?;
        }

        let start = self.end;
        record::encode(record, start.seed(self.manifest.salt), &mut self.buffer)?;
        let bytes = self.buffer.len() as u64;
        self.active.write_at(start.offset, &self.buffer)?;
        self.end.offset += bytes;

        if self.end.offset > self.allocated {
            self.allocated = self.end.offset;
            // Zeros written ahead spare later syncs a wait for the file system's journal. With long
            // records, writing every byte twice would cost more than that wait.
            if bytes < AHEAD_BYTES / 8 {
                self.allocate()?;
            }
        }

        #[cfg(feature = "bugs")]
        if crate::bugs::Bug::LostSync.is_on() {
            self.index.lock().add(record, start, bytes);
            return Ok(());
        }

        // The end mark and the index describe durable records only, so the sync comes first.
        self.active.sync()?;
        self.mark.set(self.end)?;
        self.index.lock().add(record, start, bytes);

        // One large record must not keep its memory for good.
        if self.buffer.capacity() > BUFFER_MAX {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Fills the active segment with zeros ahead of its records.
    fn allocate(&mut self) -> io::Result<()> {
        let wanted = (self.allocated + AHEAD_BYTES).min(self.segment_bytes);
        let piece = ZEROS.len() as u64;
        while self.allocated < wanted {
            let length = (piece - self.allocated % piece).min(wanted - self.allocated);
            self.active
                .write_at(self.allocated, &ZEROS[..length as usize])?;
            self.allocated += length;
        }
        Ok(())
    }

    fn start_segment(&mut self) -> io::Result<()> {
        let Position { segment, offset } = self.end;
        // The new file is durable before the manifest names it: a missing segment counts as damage.
        self.active = self.folder.create(&segment_name(segment + 1))?;
        self.folder.sync()?;
        self.end = Position {
            segment: segment + 1,
            offset: 0,
        };
        self.allocated = 0;
        self.update(|manifest| manifest.sealed.push(offset))
    }
}
