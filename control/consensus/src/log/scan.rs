//! Reads and verifies all records at a start. Changes nothing.
//!
//! Bytes that do not form a record end the log. They are damage if the record there is known to
//! have been durable: the manifest or the end mark says so, or an intact record follows. Otherwise
//! they are a write that a crash interrupted.

use std::io::{self, BufReader, Read as _};

use openraft::LogIdOptionExt as _;

use super::index::Index;
use super::manifest::{EndMark, Manifest};
use super::record::{self, Position, Record};
use crate::file_names::segment_name;
use crate::folder::{Cursor, Folder, find};
use crate::types::LogId;

/// The records up to the first one that is not intact.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) index: Index,
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
    /// The end of the intact records.
    pub(super) end: Position,
    pub(super) rest: Rest,
}

/// What follows the intact records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Rest {
    #[default]
    Nothing,
    /// A part of a record that was not acknowledged.
    Interrupted,
    /// Damage, and where records continue after it.
    Damaged { resume: Option<Position> },
}

impl Scan {
    pub(super) fn read(folder: &dyn Folder, manifest: &Manifest) -> io::Result<Self> {
        let mut scan = Self {
            end: manifest.start,
            ..Self::default()
        };
        scan.rest = scan.segments(folder, manifest)?;
        if scan.last.next_index() <= manifest.purged.next_index() {
            scan.last = manifest.purged;
        }
        Ok(scan)
    }

    /// Reads the segments in order until one is damaged, and classifies what follows the records.
    fn segments(&mut self, folder: &dyn Folder, manifest: &Manifest) -> io::Result<Rest> {
        // A sealed segment was durable up to its recorded length, so any other end is damage.
        for length in &manifest.sealed {
            let rest = self.segment(folder, manifest.salt)?;
            let next = Position {
                segment: self.end.segment + 1,
                offset: 0,
            };
            match rest {
                _ if self.end.offset == *length => self.end = next,
                Rest::Damaged { resume: Some(_) } => return Ok(rest),
                _ => return Ok(Rest::Damaged { resume: Some(next) }),
            }
        }

        // For the active segment, the end mark tells how much was durable.
        Ok(match self.segment(folder, manifest.salt)? {
            Rest::Nothing | Rest::Interrupted
                if self.end < EndMark::read(folder, manifest.salt)? =>
            {
                Rest::Damaged { resume: None }
            }
            rest => rest,
        })
    }

    /// Scans the remaining records of the current segment. Returns what follows them: nothing, an
    /// interrupted write or damage, as far as this one file shows.
    fn segment(&mut self, folder: &dyn Folder, salt: u64) -> io::Result<Rest> {
        let Some(file) = find(folder, &segment_name(self.end.segment))? else {
            return Ok(Rest::Damaged { resume: None });
        };
        let mut from = BufReader::with_capacity(
            64 << 10,
            Cursor {
                file: file.clone(),
                offset: self.end.offset,
            },
        );
        while let Some((record, bytes)) = record::decode(&mut from, self.end.seed(salt))? {
            self.add(&record, bytes);
        }

        // Zeros after the records are space that was allocated ahead.
        let mut rest = Vec::new();
        Cursor {
            file,
            offset: self.end.offset,
        }
        .read_to_end(&mut rest)?;
        let Some(last_used) = rest.iter().rposition(|byte| *byte != 0) else {
            return Ok(Rest::Nothing);
        };

        // A record is written only after the one before it is durable. So an intact record at any
        // later offset shows that these bytes are damage, not an interrupted write.
        for skipped in 1..last_used {
            let at = Position {
                offset: self.end.offset + skipped as u64,
                ..self.end
            };
            if record::decode::<Record>(&mut &rest[skipped..], at.seed(salt))?.is_some() {
                return Ok(Rest::Damaged { resume: Some(at) });
            }
        }
        Ok(Rest::Interrupted)
    }

    fn add(&mut self, record: &Record, bytes: u64) {
        self.index.add(record, self.end, bytes);
        self.end.offset += bytes;
        match record {
            Record::TruncateAfter(keep) if keep.next_index() < self.last.next_index() => {
                self.last = *keep;
            }
            Record::TruncateAfter(_) => {}
            Record::Append { committed, entries } => {
                self.last = entries.last().map(|entry| entry.log_id).or(self.last);
                // A later position belongs to a checkpoint from the leader, and says nothing about
                // these entries.
                if committed.next_index() <= self.last.next_index() {
                    self.committed = self.committed.max(*committed);
                }
            }
        }
    }
}
