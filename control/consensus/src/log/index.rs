//! Finds entries in the segments and reads them. It takes 40 bytes of memory per 64 KiB of log.

use std::collections::VecDeque;
use std::io::{self, BufReader};
use std::ops::Range;
use std::sync::Arc;

use openraft::LogIdOptionExt as _;

use super::record::{self, Position, Record};
use crate::file_names::segment_name;
use crate::folder::{Cursor, Folder};
use crate::types::Entry;

/// The length at which a run is closed and a new one begins.
const RUN_BYTES: u64 = 64 << 10;

/// Adjacent records of one segment with consecutive entries.
#[derive(Debug, Clone)]
struct Run {
    /// The run's entries that were not truncated.
    entries: Range<u64>,
    start: Position,
    bytes: u64,
}

impl Run {
    /// The position after the last record.
    fn end(&self) -> Position {
        Position {
            offset: self.start.offset + self.bytes,
            ..self.start
        }
    }
}

/// The locations of the durable entries.
#[derive(Debug, Default)]
pub(super) struct Index {
    runs: VecDeque<Run>,
    /// Shared with the views that were taken since the last purge.
    readers: Arc<()>,
}

impl Index {
    /// Notes the next record.
    pub(super) fn add(&mut self, record: &Record, start: Position, bytes: u64) {
        let entries = match record {
            Record::TruncateAfter(keep) => return self.truncate(keep.next_index()),
            Record::Append { entries, .. } => entries,
        };
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else {
            return;
        };
        let entries = first..first + entries.len() as u64;

        // After a checkpoint from the leader, the log continues at a later entry.
        if self.runs.back().is_some_and(|run| run.entries.end != first) {
            self.runs.clear();
        }

        match self.runs.back_mut() {
            Some(run) if run.bytes < RUN_BYTES && run.end() == start => {
                run.entries.end = entries.end;
                run.bytes += bytes;
            }
            _ => self.runs.push_back(Run {
                entries,
                start,
                bytes,
            }),
        }
    }

    fn truncate(&mut self, end: u64) {
        self.runs
            .truncate(self.runs.partition_point(|run| run.entries.start < end));
        if let Some(run) = self.runs.back_mut() {
            run.entries.end = run.entries.end.min(end);
        }
    }

    /// Forgets the runs that end before an entry. The returned value is shared with the views that
    /// may still read them.
    pub(super) fn purge(&mut self, first_kept: u64) -> Arc<()> {
        self.runs.drain(
            ..self
                .runs
                .partition_point(|run| run.entries.end <= first_kept),
        );
        std::mem::take(&mut self.readers)
    }

    /// The first entry, and the position of its record.
    pub(super) fn first(&self) -> Option<(u64, Position)> {
        self.runs.front().map(|run| (run.entries.start, run.start))
    }

    /// The first segment that would remain after a purge, or an earlier one.
    pub(super) fn first_needed(&self, first_kept: u64) -> u64 {
        let run = self
            .runs
            .iter()
            .find(|run| run.entries.end > first_kept)
            .or(self.runs.back());
        run.map_or(0, |run| run.start.segment)
    }

    /// A view of a range of entries, limited to about `bytes_max`.
    pub(super) fn view(&self, mut entries: Range<u64>, bytes_max: u64) -> View {
        let from = self
            .runs
            .partition_point(|run| run.entries.end <= entries.start);
        let mut runs = Vec::new();
        let mut bytes = 0;
        for run in self.runs.range(from..) {
            if run.entries.start >= entries.end || bytes >= bytes_max {
                entries.end = entries.end.min(run.entries.start);
                break;
            }
            bytes += run.bytes;
            runs.push(run.clone());
        }
        View {
            entries,
            runs,
            _reader: Arc::clone(&self.readers),
        }
    }
}

/// Entries as they were at one moment. Their segments are not deleted while it exists.
pub(super) struct View {
    pub(super) entries: Range<u64>,
    runs: Vec<Run>,
    _reader: Arc<()>,
}

impl View {
    /// Reads the entries of this view from the segment files. A missing or damaged entry is an
    /// error, never a shorter result. Blocks.
    pub(super) fn read(&self, folder: &dyn Folder, salt: u64) -> io::Result<Vec<Entry>> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let mut found = Vec::new();
        for run in &self.runs {
            let name = segment_name(run.start.segment);
            let mut at = run.start;
            let mut from = BufReader::with_capacity(
                32 << 10,
                Cursor {
                    file: folder.open(&name)?,
                    offset: at.offset,
                },
            );

            // A record may also hold entries that were truncated later, or lie outside the view.
            let is_wanted = |index| run.entries.contains(&index) && self.entries.contains(&index);
            while at.offset < run.end().offset {
                let Some((Record::Append { entries, .. }, bytes)) =
                    record::decode(&mut from, at.seed(salt))?
                else {
                    let path = folder.path().join(name);
                    return Err(invalid(format!(
                        "log file {} is damaged at byte {}",
                        path.display(),
                        at.offset
                    )));
                };
                found.extend(
                    entries
                        .into_iter()
                        .filter(|entry| is_wanted(entry.log_id.index)),
                );
                at.offset += bytes;
            }
        }

        // The engine takes the result for the whole range, so a gap must not pass.
        let indexes = found.iter().map(|entry| entry.log_id.index);
        if !indexes.eq(self.entries.clone()) {
            return Err(invalid(format!(
                "some of the log entries {:?} are missing",
                self.entries
            )));
        }
        Ok(found)
    }
}
