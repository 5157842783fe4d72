//! The lines of the journal, and the state that they lead to. Pure.
//!
//! A line is the XXH3-64 of its record in 16 hexadecimal digits, a space, and the record as JSON.
//! So damage costs the records that it touches and no others.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::ops::Range;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::attempt::{Attempt, AttemptId};
use super::entry::{Entry, Key};

/// The length of the checksum and the space before a record.
const CHECKSUM_LEN: usize = 17;

/// A change of the local state.
#[derive(Serialize, Deserialize)]
pub(super) enum Record {
    /// The present state of an entry; none removes it.
    Entry(Key, Option<Entry>),
    /// A write of the registry begins.
    Begin(AttemptId, Attempt),
    /// The result of a write is stored.
    End(AttemptId),
}

impl Record {
    pub(super) fn append_to(&self, lines: &mut Vec<u8>) {
        // With room for a service and its check.
        lines.reserve(1000);
        let start = lines.len();
        lines.resize(start + CHECKSUM_LEN, 0);
        serde_json::to_writer(Json(lines), self).expect("records are plain data and always encode");
        let (sum, json) = lines[start..].split_at_mut(CHECKSUM_LEN);
        sum.copy_from_slice(checksum(json).as_bytes());
        lines.push(b'\n');
    }
}

/// Collects JSON. Most of its pieces are single bytes, for which the call that copies a slice would
/// be most of the work.
struct Json<'a>(&'a mut Vec<u8>);

impl Write for Json<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline(always)]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a line as a [`Record`] or its [`Subject`]; `None` if it is damaged.
fn parse<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    let (sum, json) = line.strip_suffix(b"\n")?.split_at_checked(CHECKSUM_LEN)?;
    (sum == checksum(json).as_bytes()).then(|| serde_json::from_slice(json).ok())?
}

fn checksum(json: &[u8]) -> String {
    format!("{:016x} ", XxHash3_64::oneshot(json))
}

/// A [`Record`] without its content.
#[derive(Deserialize)]
enum Subject {
    Entry(Key, Option<IgnoredAny>),
    Begin(AttemptId, IgnoredAny),
    End(AttemptId),
}

/// Finds the lines that no later one replaces, and returns their bytes' positions in order; `None`
/// if a line is damaged.
pub(super) fn current_lines(mut lines: impl BufRead) -> io::Result<Option<Vec<Range<u64>>>> {
    let mut entries = BTreeMap::new();
    let mut attempts = BTreeMap::new();
    let mut line = Vec::new();
    let mut start = 0;
    while lines.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        let position = start..start + line.len() as u64;
        start = position.end;
        match parse(&line) {
            Some(Subject::Entry(key, Some(_))) => entries.insert(key, position),
            Some(Subject::Entry(key, None)) => entries.remove(&key),
            Some(Subject::Begin(id, _)) => attempts.insert(id, position),
            Some(Subject::End(id)) => attempts.remove(&id),
            None => return Ok(None),
        };
        line.clear();
    }
    let mut positions: Vec<_> = entries
        .into_values()
        .chain(attempts.into_values())
        .collect();
    positions.sort_unstable_by_key(|position| position.start);
    Ok(Some(positions))
}

/// The state that results from the records.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) entries: BTreeMap<Key, Entry>,
    /// The writes that have not ended.
    pub(super) attempts: BTreeMap<AttemptId, Attempt>,
    /// How many lines could not be read.
    pub(super) damaged: usize,
}

impl Contents {
    /// Reads lines. An incomplete last one is unused space, or a write that was never acknowledged.
    pub(super) fn read(mut lines: impl BufRead) -> io::Result<Contents> {
        let mut contents = Contents::default();
        let mut line = Vec::new();
        while lines.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            match parse(&line) {
                Some(Record::Entry(key, Some(entry))) => drop(contents.entries.insert(key, entry)),
                Some(Record::Entry(key, None)) => drop(contents.entries.remove(&key)),
                Some(Record::Begin(id, attempt)) => drop(contents.attempts.insert(id, attempt)),
                Some(Record::End(id)) => drop(contents.attempts.remove(&id)),
                None => contents.damaged += 1,
            }
            line.clear();
        }
        Ok(contents)
    }

    /// Writes the fewest lines that reproduce this state, and returns their length.
    pub(super) fn write(&self, to: &mut dyn Write) -> io::Result<u64> {
        let entries = self
            .entries
            .iter()
            .map(|(key, entry)| Record::Entry(key.clone(), Some(entry.clone())));
        let attempts = self
            .attempts
            .iter()
            .map(|(id, attempt)| Record::Begin(*id, attempt.clone()));
        let mut line = Vec::new();
        let mut length = 0;
        for record in entries.chain(attempts) {
            line.clear();
            record.append_to(&mut line);
            to.write_all(&line)?;
            length += line.len() as u64;
        }
        Ok(length)
    }
}
